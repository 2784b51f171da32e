{{/* The pod template of `.role`. `.own` has the role's args, env, ports, volumes and lifecycle, and overrides of its Secrets. */}}
{{- define "dm.pod" -}}
{{- $all := .root.Values }}
{{- $values := get $all .role }}
{{- $isMember := ne .role "proxy" }}
{{- $secrets := dict
  "config" (printf "%s-%s-config" (include "dm.name" .root) .role)
  "tls" (get $all.tls (printf "%sSecret" .role))
  "passwords" $all.passwordSecret }}
{{- /* A worker needs the token file only as its credential as a member. */}}
{{- if or (eq .role "master") (and $isMember (not $all.clusterTokenSecret)) }}
{{- $_ := set $secrets "owner" (include "dm.tokenSecret" .root) }}
{{- end }}
{{- range $name, $secret := .own.secrets }}{{ $_ := set $secrets $name $secret }}{{ end -}}
metadata:
  labels:
    {{- merge (include "dm.labels" . | fromYaml) $values.podLabels | toYaml | nindent 4 }}
  annotations:
    {{- merge (dict "checksum/config" ($values.config | default "" | sha256sum)) $values.podAnnotations | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ include "dm.name" .root }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- if eq .role "worker" }}
  terminationGracePeriodSeconds: 75
  {{- end }}
  securityContext:
    {{- toYaml $all.podSecurityContext | nindent 4 }}
  {{- $optional := pick $values "nodeSelector" "tolerations" "priorityClassName" "initContainers" }}
  {{- range $key, $value := set $optional "imagePullSecrets" $all.imagePullSecrets }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- $term := dict "topologyKey" $values.topologyKey "labelSelector" (dict "matchLabels" (include "dm.selector" . | fromYaml)) }}
  affinity:
    podAntiAffinity:
      {{- if eq $values.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        {{- list $term | toYaml | nindent 8 }}
      {{- else if eq $values.antiAffinity "preferred" }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 8 }}
      {{- else }}
      {{- fail (printf "%s.antiAffinity must be required or preferred" .role) }}
      {{- end }}
  containers:
    - name: dm-{{ .role }}
      image: "{{ required "set image.repository to an image built from deploy/docker/Dockerfile" $all.image.repository }}:{{ $all.image.tag | default .root.Chart.AppVersion }}"
      imagePullPolicy: {{ $all.image.pullPolicy }}
      command: [dm-{{ .role }}]
      args:
        {{- if $secrets.config }}
        - --config=/etc/dm/config/dm-{{ .role }}.toml
        {{- end }}
        - --name=$(POD_NAME)
        {{- toYaml .own.args | nindent 8 }}
        {{- if $secrets.tls }}
        - --ssl-ca=/etc/dm/tls/ca.crt
        - --ssl-cert=/etc/dm/tls/tls.crt
        - --ssl-key=/etc/dm/tls/tls.key
        {{- end }}
        {{- if $isMember }}
        {{- with prepend $all.extraPasswordPaths (empty $secrets.passwords | ternary "" "/etc/dm/passwords") | compact }}
        - --allowed-password-paths={{ join "," . }}
        {{- end }}
        {{- end }}
      workingDir: /var/lib/dm
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if and $isMember $all.clusterTokenSecret }}
        - name: DM_CLUSTER_TOKEN
          valueFrom: {secretKeyRef: {name: {{ quote $all.clusterTokenSecret }}, key: token}}
        {{- end }}
        {{- if $secrets.owner }}
        - {name: DM_TOKEN_FILE, value: /etc/dm/owner/token}
        {{- end }}
        {{- if and $isMember $all.trustedNetwork }}
        - {name: DM_TRUSTED_NETWORK, value: "true"}
        {{- end }}
        {{- with concat (.own.env | default list) $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        {{- toYaml .own.ports | nindent 8 }}
      {{- with .own.lifecycle }}
      lifecycle:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      startupProbe:
        httpGet: {path: /healthz, port: status}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: {path: /healthz, port: status}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: status}
        initialDelaySeconds: {{ $values.readinessDelaySeconds | default 0 }}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 3
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        {{- toYaml $values.resources | nindent 8 }}
      securityContext:
        {{- toYaml $all.securityContext | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/dm}
        {{- range $name, $secret := $secrets }}
        {{- if $secret }}
        - {name: {{ $name }}, mountPath: /etc/dm/{{ $name }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- with $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- range $name, $secret := $secrets }}
    {{- if $secret }}
    - name: {{ $name }}
      {{- /* DM refuses a token file that all users can read. 288 is 0440; the file belongs to `fsGroup`. */}}
      secret: {secretName: {{ quote $secret }}{{ if eq $name "owner" }}, defaultMode: 288{{ end }}}
    {{- end }}
    {{- end }}
    {{- with concat (.own.volumes | default list) $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
