{{- define "dm.proxy" }}
{{- $values := .Values.proxy }}
args:
  - --task={{ $values.task }}
  - --listen=0.0.0.0:6033
  - --status-addr=:8273
  - --data-dir=/var/lib/dm/proxy
  # A deleted pod loses its stored side, and may never return.
  - --leave-on-terminate
  - --master-addr={{ include "dm.masterAddresses" . }}
  {{- if $values.tokenSecret }}
  - --token-file=/etc/dm/token/token
  {{- end }}
  {{- if $values.accountsSecret }}
  - --password-file=/etc/dm/accounts/passwords
  {{- end }}
  {{- if $values.listenTlsSecret }}
  - --listen-ssl-cert=/etc/dm/listen-tls/tls.crt
  - --listen-ssl-key=/etc/dm/listen-tls/tls.key
  {{- end }}
  {{- range $values.extraArgs }}
  - {{ quote . }}
  {{- end }}
ports:
  - {name: mysql, containerPort: 6033}
  - {name: status, containerPort: 8273}
secrets:
  config: ""
  passwords: ""
  token: {{ quote $values.tokenSecret }}
  accounts: {{ quote $values.accountsSecret }}
  listen-tls: {{ quote $values.listenTlsSecret }}
volumes:
  - {name: data, emptyDir: {}}
# The Service must stop sending new clients before the proxy closes its port.
lifecycle:
  preStop: {exec: {command: [sleep, "5"]}}
{{- end }}

{{- if .Values.proxy.task }}
{{- if and .Values.tls.masterSecret (not .Values.tls.proxySecret) }}
{{- fail "set tls.proxySecret to a certificate that only the proxies use" }}
{{- end }}
{{- $isOpen := and .Values.trustedNetwork (not .Values.adminTokenSecret) }}
{{- if not (or $isOpen .Values.proxy.tokenSecret .Values.tls.proxySecret) }}
{{- fail "set proxy.tokenSecret to a token from: dmctl access create-token NAME --role proxy --task TASK" }}
{{- end }}
{{- $proxy := dict "root" . "role" "proxy" "own" (include "dm.proxy" . | fromYaml) }}
apiVersion: v1
kind: Service
metadata:
  {{- include "dm.metadata" $proxy | nindent 2 }}
spec:
  # A driver's KILL QUERY must reach the proxy that has the session.
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  selector:
    {{- include "dm.selector" $proxy | nindent 4 }}
  ports:
    - {name: mysql, port: 3306, targetPort: mysql}
---
# A killed proxy blocks cutovers until one with its name and host name replaces it, so the pods need stable names.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "dm.metadata" $proxy | nindent 2 }}
spec:
  replicas: {{ .Values.proxy.replicas }}
  serviceName: {{ include "dm.name" . }}-proxy-pods
  podManagementPolicy: Parallel
  # A restart closes the application's connections, so the operator chooses its time.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "dm.selector" $proxy | nindent 6 }}
  template:
    {{- include "dm.pod" $proxy | nindent 4 }}
{{- end }}
