"""Receives OTLP logs with OpenTelemetry's own classes. Prints its port, and then each record as JSON.

The arguments are the statuses of its first responses. A request without the header `Authorization: Bearer secret` gets 401.
"""

import http.server
import json
import sys

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

statuses = [int(argument) for argument in sys.argv[1:]]


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = ExportLogsServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
        assert (self.path, self.headers["Content-Type"]) == ("/v1/logs", "application/x-protobuf")
        status = 401 if self.headers["Authorization"] != "Bearer secret" else statuses.pop(0) if statuses else 200
        for logs in request.resource_logs if status == 200 else []:
            for record in logs.scope_logs[0].log_records:
                attributes = {pair.key: pair.value.string_value for pair in [*logs.resource.attributes, *record.attributes]}
                print(json.dumps({"body": record.body.string_value, "time": record.time_unix_nano, **attributes}), flush=True)
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
