node
push team/app:{0.{6..9},1.0,1.1} ci/app:pr-{0,1,2,3,4}
crane tag registry.lan:5000/team/app:1.1 latest
pier rm --purge --yes ci/app:pr-0
pier rm --yes ci/app:pr-1
fill sha256:1db10e2dbc9163c851bd88936b207a2a719f4ed8d0975f649c56cc7e445979ca \
  "$(crane manifest registry.lan:5000/team/app:1.1 | jq -r '.layers[0].digest')"
await prints 'It has freed' pier gc
#> before pier gc --now
push ci/app:pr-5
pier rm --yes ci/app:pr-5
