apiVersion: apps/v1
kind: Deployment
metadata: {name: mqtt}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: mqtt}
  template:
    metadata:
      labels: {app: mqtt}
    spec:
      containers:
        - name: mqtt
          image: {{ .Values.image }}
          command: [mosquitto, -c, /etc/mosquitto/mosquitto.conf]
          readinessProbe: {tcpSocket: {port: 1883}}
          volumeMounts:
            - {name: files, mountPath: /etc/mosquitto/mosquitto.conf, subPath: mosquitto.conf}
            - {name: data, mountPath: /var/lib/mosquitto}
      volumes:
        - {name: files, configMap: {name: files}}
        - {name: data, persistentVolumeClaim: {claimName: mqtt}}
---
apiVersion: v1
kind: Service
metadata: {name: mqtt}
spec:
  type: LoadBalancer
  selector: {app: mqtt}
  ports: [{port: 1883}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mqtt}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
