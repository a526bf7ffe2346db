node
push team/app:{1,2}
getent passwd pier || useradd --system pier
instead_of_systemctl() { true; }
#> after age-keygen
fill age1sc58afxzqw0pckkfw3ymhwwmvtptydvnhyh5w4l6hs4302lekpxskj2tx9 "$(age-keygen -y pier.key)"
fill … secret
export AWS_ENDPOINT_URL=http://127.0.0.1:9000
#> before pier backup restore /backup team/app
pier image rm --yes team/app:2
#> before pier backup restore /backup --data-dir
fill 2026-12-21T04:11:40Z "$(pier backup ls /backup | awk 'END { print $1 }')"
#> background pier serve
await crane validate --remote 127.0.0.1:5050/team/app:2
