node
push team/{app,web}:{1,2}
pier backup create /backup
age-keygen -o pier.key
