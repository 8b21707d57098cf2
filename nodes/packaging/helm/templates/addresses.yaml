{{- define "hadal.stableAddresses" -}}
{{ and (not (empty .Values.namenode.stableAddresses)) (not (dig "security" "kerberos" false .Values.settings)) }}
{{- end }}

{{- if eq (include "hadal.stableAddresses" .) "true" }}
{{- range until (int .Values.namenode.replicas) }}
---
apiVersion: v1
kind: Service
metadata: {{- include "hadal.metadata" (list $ (printf "namenode-%d" .)) | nindent 2 }}
spec:
  # Clients must reach a NameNode as soon as it takes over, whatever its last probe said.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-namenode-{{ . }}
  ports:
    - {name: rpc, port: {{ (include "hadal.ports" $ | fromYaml).namenode.rpc }}}
{{- end }}
{{- end }}
