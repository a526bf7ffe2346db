here a
fenced yaml >pier.yaml
start a pier serve --config pier.yaml
ready
await prints pier_ curl -fsS http://10.99.0.1:9500/metrics
user root
