# One use of each translation. shop.txt holds the result.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/arch: arm64, example.org/disk: ssd}
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      containers:
        - name: web
          image: nginx:1
          args: [--greeting=$(GREETING), $$(GREETING), $(date), $HOME]
          envFrom: [{secretRef: {name: login}, prefix: DB_}]
          env:
            - {name: GREETING, valueFrom: {configMapKeyRef: {name: site, key: greeting}}}
            - {name: DB_USER, value: "007"}
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          ports: [{name: http, containerPort: 8080}]
          resources: {requests: {cpu: 250m, memory: 64Mi}, limits: {memory: 1G, ephemeral-storage: 1Gi}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          startupProbe: {tcpSocket: {port: http}, failureThreshold: 12}
          livenessProbe: {httpGet: {port: http, path: /live}, periodSeconds: 20}
          readinessProbe: {httpGet: {port: 8443, scheme: HTTPS}}
          lifecycle: {postStart: {exec: {command: [warm-up]}}, preStop: {sleep: {seconds: 5}}}
          volumeMounts:
            - {name: site, mountPath: /site}
            - {name: login, mountPath: /login}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: site, configMap: {name: site}}
        - {name: login, secret: {secretName: login, defaultMode: 0400, items: [{key: PASSWORD, path: db/password}]}}
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  template:
    spec:
      initContainers:
        - {name: setup, image: "setup:1", volumeMounts: [{name: shared, mountPath: /out}]}
      containers:
        - {name: db, image: "postgres:17", volumeMounts: [{name: data, mountPath: /data}, {name: shared, mountPath: /in}]}
        - {name: exporter, image: "exporter:1"}
      volumes: [{name: shared, emptyDir: {}}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: longhorn}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sensor}
spec:
  template:
    metadata: {labels: {app: sensor}}
    spec:
      containers:
        - name: sensor
          image: sensor:1
          ports: [{containerPort: 9100, hostPort: 9100}]
          volumeMounts:
            - {name: bus, mountPath: /dev/i2c-1}
            - {name: logs, mountPath: /logs, subPath: sensor}
            - {name: media, mountPath: /media, subPath: photos, readOnly: true}
      volumes:
        - {name: bus, hostPath: {path: /dev/i2c-1}}
        - {name: logs, hostPath: {path: /srv/logs}}
        - {name: media, persistentVolumeClaim: {claimName: media}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: dump}
spec:
  schedule: 30 2 * * *
  timeZone: Europe/Berlin
  jobTemplate: {spec: {backoffLimit: 0, template: {spec: {containers: [{name: dump, image: "dump:1"}]}}}}
---
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {greeting: hello, index.html: "\n  ${price}\n", empty: ""}}
  - {apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {USER: shop, PASSWORD: hunter2}}
  - {apiVersion: v1, kind: Secret, metadata: {name: tls}, stringData: {tls.crt: hunter2, tls.key: hunter2}}
  - {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: media}, spec: {storageClassName: nas}}
  - {apiVersion: v1, kind: PersistentVolume, metadata: {name: nas}, spec: {storageClassName: nas, nfs: {server: 192.0.2.9, path: /media}}}
  - {apiVersion: batch/v1, kind: Job, metadata: {name: wipe, annotations: {helm.sh/hook: pre-delete}}}
  - {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}}
---
apiVersion: v1
kind: Service
metadata: {name: front}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http, nodePort: 30080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  tls: [{hosts: [shop.example.org], secretName: tls}]
  rules:
    - host: shop.example.org
      http: {paths: [{path: /shop/, backend: {service: {name: front, port: {number: 80}}}}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {kind: Deployment, name: web}
  maxReplicas: 4
  metrics:
    - {type: Resource, resource: {name: cpu, target: {averageUtilization: 70}}}
    - {type: Resource, resource: {name: memory, target: {averageUtilization: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: sensor}
spec:
  podSelector: {matchLabels: {app: sensor}}
  policyTypes: [Egress]
  egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 502}]}]
