# The values that every installation needs.
image: {repository: pier}
hostname: registry.example.org
existingSecret: pier
