"""Places orders by verified HTTPS until it is killed. Prints a line for each: its name, the status, and the release or the error."""

import http.client, itertools, socket, ssl, sys, time

host, visitor = sys.argv[1:3]
# A third argument is the only address that it connects to.
address = sys.argv[3] if len(sys.argv) > 3 else host
# Like a browser, it tries all addresses of the host, and keeps a connection for some requests. It repeats no request.
connection, tls = http.client.HTTPSConnection(host), ssl.create_default_context()
for number in itertools.count(1):
    order = f"{visitor}{number}"
    try:
        if connection.sock is None:
            stream = socket.create_connection((address, 443), timeout=2)
            stream.settimeout(40)
            connection.sock = tls.wrap_socket(stream, server_hostname=host)
        connection.request("POST", f"/cgi-bin/orders?{order}", body="order")
        response = connection.getresponse()
        status, text = response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        status, text = 0, repr(error)
    sys.stdout.write(f"{order} {status} {' '.join(text.split())}\n")
    sys.stdout.flush()
    if status != 200 or number % 10 == 0:
        connection.close()
    time.sleep(0.1)
