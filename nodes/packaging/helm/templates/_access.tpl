{{/* A ServiceAccount and its Role, given their metadata. It ends where the Role's rules begin. */}}
{{- define "hadal.account" -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{- /* Only a cluster administrator could bind a Role that does not exist yet. */}}
{{- $binding := deepCopy . }}
{{- with $binding.annotations }}{{ $_ := set . "helm.sh/hook-weight" "1" }}{{ end }}
metadata: {{ toJson $binding }}
subjects: [{kind: ServiceAccount, name: {{ .name }}, namespace: {{ quote .namespace }}}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson . }}
rules:
{{- end }}

{{- define "hadal.certificatesRule" -}}
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, update]
  resourceNames:
    {{- range list "namenode" "journalnode" "datanode" "gateway" "admin" }}
    - {{ $.Release.Name }}-{{ . }}-tls
    {{- end }}
- {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ .Release.Name }}-ca]}
{{- end }}
