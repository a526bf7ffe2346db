node
push team/app:{v0.8,v0.9,v1.0,v1.1} ci/app:pr-{0,1,2}
push ci/app:pr-2
pier image tag team/app:v1.1 latest
pier image rm --purge --yes ci/app:pr-0
pier image rm --yes ci/app:pr-1
fill sha256:1db10e2dbc9163c851bd88936b207a2a719f4ed8d0975f649c56cc7e445979ca \
  "$(crane manifest registry.lan:5000/team/app:v1.1 | jq -r '.layers[0].digest')"
await prints 'It has freed [0-9]' pier storage gc
#> before pier storage gc --now
push ci/app:pr-3
pier image rm --yes ci/app:pr-3
#> fails pier image tag
