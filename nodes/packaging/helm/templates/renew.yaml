{{- if not .Values.tls.volumes }}
{{- $metadata := include "hadal.metadata" (list . "renew") | fromYaml }}
{{ include "hadal.account" $metadata }}
  {{- include "hadal.certificatesRule" . | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{ toJson $metadata }}
spec:
  schedule: {{ quote .Values.tls.renewalSchedule }}
  concurrencyPolicy: Replace
  jobTemplate:
    spec:
      template: {{- include "hadal.jobPod" (list . "renew") | nindent 8 }}
{{- end }}
