{{- /* The account with which scripts/rack.sh reads a machine's labels. */}}
{{- if (.Values.availabilityZones).enabled }}
{{- $account := include "hadal.metadata" (list . "topology") | fromYaml }}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $account }}
automountServiceAccountToken: false
{{- if .Values.availabilityZones.createClusterRole }}
{{- $metadata := dict "name" (printf "hadal:%s:%s" $account.namespace $account.name) "labels" $account.labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ toJson $metadata }}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ toJson $metadata }}
subjects: [{kind: ServiceAccount, name: {{ $account.name }}, namespace: {{ quote $account.namespace }}}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $metadata.name }}}
{{- end }}
{{- end }}
