# An OpenTelemetry collector (the contrib build) that keeps the traces worth reading: failures, repairs, long tasks, slow
# answers, and one in a hundred of the rest. Set trace_sample_ratio to 1 on every coordinator, so that it sees all of them,
# and otlp_endpoint to this collector; the other programs take OTEL_EXPORTER_OTLP_ENDPOINT.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 0.0.0.0:4317
      http:
        endpoint: 0.0.0.0:4318

processors:
  tail_sampling:
    # A trace is judged once, a minute after its first span, and later spans follow that decision.
    decision_wait: 60s
    num_traces: 100000
    # Remembers a kept trace after newer ones have taken its place, so that the end of a long task is kept too.
    decision_cache:
      sampled_cache_size: 1000000
    policies:
      - name: worth-reading
        type: ottl_condition
        ottl_condition:
          error_mode: ignore
          span:
            - status.code == STATUS_CODE_ERROR
            - attributes["holdfast.incident.id"] != nil
            # A node emits this span within 40 s of a submission. The task may still fail, after the decision.
            - name == "task.unfinished"
            # The long polls of workers and clients are meant to wait.
            - kind.string == "Server" and end_time_unix_nano - start_time_unix_nano > 250000000 and attributes["http.route"] != "/api/workers/{id}/lease" and attributes["http.route"] != "/api/runs/{run}/progress"
      - name: some-of-the-rest
        type: probabilistic
        probabilistic:
          sampling_percentage: 1
  # Failed spans have their own pipeline, so they are kept even if their trace was dropped before. A filter drops the
  # spans that match.
  filter/only_failed:
    error_mode: ignore
    traces:
      span:
        - status.code != STATUS_CODE_ERROR
  filter/without_failed:
    error_mode: ignore
    traces:
      span:
        - status.code == STATUS_CODE_ERROR
  batch: {}

exporters:
  # Where your traces, metrics and log lines are kept. Collectors from 0.144 on also call this exporter otlp_http.
  otlphttp:
    endpoint: https://telemetry.example.com

service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [tail_sampling, filter/without_failed, batch]
      exporters: [otlphttp]
    traces/failed:
      receivers: [otlp]
      processors: [filter/only_failed, batch]
      exporters: [otlphttp]
    metrics:
      receivers: [otlp]
      processors: [batch]
      exporters: [otlphttp]
    logs:
      receivers: [otlp]
      processors: [batch]
      exporters: [otlphttp]
