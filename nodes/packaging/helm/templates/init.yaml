{{- /* Not a post-install hook: `helm install --wait` would wait for the nodes first, while they
wait for this Job. */}}
{{- if .Values.initialize }}
{{- $metadata := include "hadal.metadata" (list . "init") | fromYaml }}
{{- $pod := include "hadal.jobPod" (list . "init") }}
{{ include "hadal.account" $metadata }}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ .Release.Name }}-state]}
---
apiVersion: batch/v1
kind: Job
{{- /* A Job's pod cannot be changed, so a different pod needs a different name. */}}
metadata: {{ printf "%s-%s" $metadata.name (sha256sum $pod | trunc 8) | set $metadata "name" | toJson }}
spec:
  # The JournalNodes may have to wait a long time for machines or volumes.
  backoffLimit: 1000
  template: {{- $pod | nindent 4 }}
{{- end }}
