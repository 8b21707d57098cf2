{{- if .Values.admin.enabled }}
{{- $component := list . "admin" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "hadal.metadata" $component | nindent 2 }}
spec:
  # Otherwise, `kubectl exec` could pick the old pod just before it stops.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "hadal.labels" $component | nindent 6 }}
  template: {{- include "hadal.pod" $component | nindent 4 }}
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: admin
          command: [sleep, infinity]
          workingDir: /tmp
          {{- include "hadal.container" $component | nindent 10 }}
{{- end }}
