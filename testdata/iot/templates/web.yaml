apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
        - name: web
          image: {{ .Values.image }}
          command: [nginx, -g, "daemon off;"]
          livenessProbe: {tcpSocket: {port: 80}}
          readinessProbe: {httpGet: {port: 80, path: /healthz}}
          volumeMounts:
            - {name: files, mountPath: /etc/nginx/nginx.conf, subPath: nginx.conf}
      volumes:
        - {name: files, configMap: {name: files}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: {{ .Values.host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
