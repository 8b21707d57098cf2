{{- if .Values.gateway.replicas }}
{{- $component := list . "gateway" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "hadal.metadata" $component | nindent 2 }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector:
    matchLabels: {{- include "hadal.labels" $component | nindent 6 }}
  template: {{- include "hadal.pod" $component | nindent 4 }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: gateway
          command: [hadal-s3, serve, --id, {{ .Release.Name }}-gateway]
          ports:
            - {name: s3, containerPort: 9878}
            - {name: http, containerPort: 9879}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 10, failureThreshold: 6}
          # The Service keeps sending new connections for a moment after a pod is deleted.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          {{- include "hadal.container" $component | nindent 10 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "hadal.metadata" $component | nindent 2 }}
spec:
  type: {{ .Values.gateway.serviceType }}
  selector: {{- include "hadal.labels" $component | nindent 4 }}
  ports: [{name: s3, port: 9878}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "hadal.metadata" $component | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "hadal.labels" $component | nindent 6 }}
{{- end }}
