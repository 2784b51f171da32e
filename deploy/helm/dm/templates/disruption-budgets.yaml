{{- range list "master" "worker" (and .Values.proxy.task "proxy") | compact }}
{{- $this := dict "root" $ "role" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "dm.metadata" $this | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "dm.selector" $this | nindent 6 }}
{{- end }}
