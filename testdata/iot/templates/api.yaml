apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app: api}
  template:
    metadata:
      labels: {app: api}
    spec:
      containers:
        - name: api
          image: {{ .Values.image }}
          command: [perl, /api.pl]
          envFrom: [{configMapRef: {name: settings}}]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {port: http}}
          resources: {requests: {cpu: 50m, memory: 16Mi}}
          volumeMounts:
            - {name: files, mountPath: /api.pl, subPath: api.pl}
            - {name: password, mountPath: /run/secrets/db-password, subPath: password}
      volumes:
        - {name: files, configMap: {name: files}}
        - name: password
          secret:
            secretName: {{ .Values.databaseSecret }}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec:
  selector: {app: api}
  ports: [{port: 8080}]
