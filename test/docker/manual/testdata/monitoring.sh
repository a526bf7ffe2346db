# The page starts the node.
#> background pier serve
ready
await prints pier_ curl -fsS http://10.99.0.1:9500/metrics
user root
