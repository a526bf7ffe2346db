node
push ci/app:pr-{1,2,3}
#> before pier policy test team/api
push team/api:build-{1,2,3}
pier image tag team/api:build-3 latest
push team/sdk:{debug,1.3,1.4,1.4-alpine,2.0-rc1,1.2.1}
push web/shop:{prod,pr-1,pr-2,pr-3,v1.0}
