# An OpenTelemetry collector (the contrib build) that keeps the traces worth reading: what failed, what answered slowly,
# and one in a hundred of the rest. Set trace_sample_ratio to 1 on every coordinator, so that it sees all of them, and
# otlp_endpoint to this collector; workers and `holdfast test` take OTEL_EXPORTER_OTLP_ENDPOINT.
receivers:
  otlp:
    protocols:
      http:
        endpoint: 0.0.0.0:4318

processors:
  tail_sampling:
    # A trace goes on while its tasks run. It is judged a minute after its first span; what comes later follows the verdict.
    decision_wait: 60s
    num_traces: 100000
    policies:
      - name: failed
        type: status_code
        status_code:
          status_codes: [ERROR]
      - name: slow-answers
        type: ottl_condition
        ottl_condition:
          error_mode: ignore
          span:
            - kind.string == "Server" and end_time_unix_nano - start_time_unix_nano > 250000000
      - name: some-of-the-rest
        type: probabilistic
        probabilistic:
          sampling_percentage: 1
  batch: {}

exporters:
  # Where your traces, metrics and log lines are kept. Collectors from 0.144 on also call this exporter otlp_http.
  otlphttp:
    endpoint: https://telemetry.example.com

service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [tail_sampling, batch]
      exporters: [otlphttp]
    metrics:
      receivers: [otlp]
      processors: [batch]
      exporters: [otlphttp]
    logs:
      receivers: [otlp]
      processors: [batch]
      exporters: [otlphttp]
