other_registry registry.example.com
head -c 1000000 /dev/urandom >model.gguf
