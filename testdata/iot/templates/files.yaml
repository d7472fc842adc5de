apiVersion: v1
kind: ConfigMap
metadata: {name: files}
data:
  {{- (.Files.Glob "*.{conf,pl,sh,sql}").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data:
  PGHOST: db.{{ .Release.Namespace }}.svc.cluster.local
  PGUSER: postgres
  VERSION: {{ .Chart.AppVersion | quote }}
