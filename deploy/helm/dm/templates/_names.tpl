{{/* The prefix of all names. A StatefulSet's name must not exceed 52 characters. */}}
{{- define "dm.name" -}}
{{ ternary .Release.Name (printf "%s-dm" .Release.Name) (contains "dm" .Release.Name) | trunc 45 | trimSuffix "-" }}
{{- end }}

{{/* The domain of the masters' pods. */}}
{{- define "dm.masterDomain" -}}
{{ include "dm.name" . }}-master-pods.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
Lists the founding masters. `.format` gets each one's name and domain.
Scaling must not change this list, or the new pods could found a second cluster.
*/}}
{{- define "dm.founders" -}}
{{- range $i := until (int (min 3 .root.Values.master.replicas)) }}
{{- if $i }},{{ end }}
{{- printf $.format (printf "%s-master-%d" (include "dm.name" $.root) $i) (include "dm.masterDomain" $.root) }}
{{- end }}
{{- end }}

{{- define "dm.masterAddresses" -}}
{{ include "dm.founders" (dict "root" . "format" "%s.%s:8261") }}
{{- end }}

{{/* These two take `.root`, and optionally `.role`: master, worker or proxy. */}}
{{- define "dm.selector" -}}
app.kubernetes.io/name: dm
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
{{- with .role }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{- define "dm.labels" -}}
{{ include "dm.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end }}

{{/* Ends with the labels, so that the caller can add more. `.suffix` is appended to the name. */}}
{{- define "dm.metadata" -}}
name: {{ list (include "dm.name" .root) .role .suffix | compact | join "-" }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "dm.labels" . | nindent 2 }}
{{- end }}

{{/* The Secret with the generated token; empty if the release has other credentials for members and admins. */}}
{{- define "dm.tokenSecret" -}}
{{- if not (or .Values.tls.masterSecret (and .Values.adminTokenSecret .Values.clusterTokenSecret)) -}}
{{ include "dm.name" . }}-token
{{- end }}
{{- end }}
