{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "dm.metadata" (dict "root" .) | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alerts and dashboards expect the jobs dm_master, dm_worker and dm_proxy.
  jobLabel: dm/job
  selector:
    matchLabels:
      {{- include "dm.selector" (dict "root" .) | nindent 6 }}
    matchExpressions:
      - {key: dm/job, operator: Exists}
  endpoints:
    - {port: status, interval: {{ quote .Values.serviceMonitor.interval }}}
{{- end }}
