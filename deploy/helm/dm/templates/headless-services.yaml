{{- $ports := dict "master" 8271 "worker" 8272 }}
{{- if .Values.proxy.task }}{{ $_ := set $ports "proxy" 8273 }}{{ end }}
{{- range $role, $port := $ports }}
{{- $this := dict "root" $ "role" $role "suffix" "pods" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "dm.metadata" $this | nindent 2 }}
    dm/job: dm_{{ $role }}
spec:
  clusterIP: None
  # Masters must resolve each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "dm.selector" $this | nindent 4 }}
  ports:
    - {name: status, port: {{ $port }}}
{{- end }}
