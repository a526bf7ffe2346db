node --open=false
user admin
pier robot add ci --grant push:team/app --expires 1h
#> after pier robot extend
prints ' 0 warnings' pier doctor
