apiVersion: apps/v1
kind: Deployment
metadata: {name: ingest}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: ingest}
  template:
    metadata:
      labels: {app: ingest}
    spec:
      initContainers:
        - name: migrate
          image: {{ .Values.image }}
          command: [sh, -c]
          args:
            - |
              until pg_isready && mosquitto_pub -h mqtt -t health -n; do sleep 1; done
              psql -v ON_ERROR_STOP=1 -f /schema.sql
          envFrom: [{configMapRef: {name: settings}}]
          env:
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.databaseSecret }}
                  key: password
          volumeMounts:
            - {name: files, mountPath: /schema.sql, subPath: schema.sql}
      containers:
        - name: ingest
          image: {{ .Values.image }}
          command: [perl, /ingest.pl]
          envFrom: [{configMapRef: {name: settings}}]
          volumeMounts:
            - {name: files, mountPath: /ingest.pl, subPath: ingest.pl}
            - {name: password, mountPath: /run/secrets/db-password, subPath: password}
      volumes:
        - {name: files, configMap: {name: files}}
        - name: password
          secret:
            secretName: {{ .Values.databaseSecret }}
