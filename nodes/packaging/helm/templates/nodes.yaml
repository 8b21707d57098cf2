apiVersion: v1
kind: ConfigMap
metadata: {{- include "hadal.metadata" (list . "config") | nindent 2 }}
data: {{- include "hadal.files" . | nindent 2 }}
---
{{- $labels := omit (include "hadal.labels" (list . "") | fromYaml) "app.kubernetes.io/component" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  clusterIP: None
  # Nodes must reach each other to become ready, and while they shut down.
  publishNotReadyAddresses: true
  selector: {{ toJson $labels }}
{{- range $role := list "journalnode" "namenode" "datanode" }}
{{- $component := list $ $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hadal.metadata" $component | nindent 2 }}
  annotations: {{- include "hadal.checksums" $component | nindent 4 }}
spec:
  serviceName: {{ quote $.Release.Name }}
  replicas: {{ index $.Values $role "replicas" }}
  # No node becomes ready alone. Rollouts still replace one pod at a time.
  podManagementPolicy: Parallel
  {{- with index $.Values $role "minReadySeconds" }}
  minReadySeconds: {{ . }}
  {{- end }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "hadal.labels" $component | nindent 6 }}
  volumeClaimTemplates: {{- include "hadal.claims" $component | trim | nindent 4 }}
  template: {{- include "hadal.nodePod" $component | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "hadal.metadata" $component | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "hadal.labels" $component | nindent 6 }}
{{- end }}
