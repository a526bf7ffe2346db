node --metrics-listen 0.0.0.0:9500
user admin
