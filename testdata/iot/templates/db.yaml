apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      containers:
        - name: db
          image: {{ .Values.image }}
          command: [sh, /db.sh]
          readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}}
          volumeMounts:
            - {name: files, mountPath: /db.sh, subPath: db.sh}
            - {name: password, mountPath: /run/secrets/db-password, subPath: password}
            - {name: data, mountPath: /var/lib/postgresql/data, subPath: pgdata}
      volumes:
        - {name: files, configMap: {name: files}}
        - name: password
          secret:
            secretName: {{ .Values.databaseSecret }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  ports: [{port: 5432}]
