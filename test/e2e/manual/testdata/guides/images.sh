node
user root
user alice
pier access grant alice push 'team/**'
log_in alice
push team/app:{1.0,1.1}
crane tag registry.lan:5000/team/app:1.1 latest
log_in ci "$(pier robot add ci --grant 'push:**')"
push ci/app:pr-{1,2} team/app:1.2
crane tag registry.lan:5000/team/app:1.2 latest
#> before pier image rm --purge
push team/app:1.3
fill sha256:5d0c1e7a92bf "$(crane digest registry.lan:5000/team/app:1.3 | cut -c 1-19)"
push team/app:1.3
crane tag registry.lan:5000/team/app:1.3 latest
#> before pier image ls --untagged team/app -o json
push team/app:1.3
push team/app:1.3
