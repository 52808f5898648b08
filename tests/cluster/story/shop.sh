# The entry point of the application's image. The release 1.2 fails its health check and every request.
set -e
case $1 in
migrate) exec psql "$DATABASE_URL" -c "create table if not exists orders (name text)" ;;
./report) exec psql "$DATABASE_URL" -Atc "select count(*) || ' orders' from orders" ;;
worker) exec sleep 86400 ;;
esac
echo 'Listening on port 8000'
[ "$RELEASE" != 1.2 ] || cat <<'END'
Traceback (most recent call last):
  File "shop/urls.py", line 4, in <module>
ModuleNotFoundError: No module named 'payments'
END
busybox mkdir -p /tmp/site/cgi-bin
cd /tmp/site
[ "$RELEASE" = 1.2 ] || echo well >health
echo "$API_KEY" >key
busybox ln -sfn /app/uploads uploads
cat >cgi-bin/orders <<'END'
#!/bin/sh
query="select name from orders"
[ "$REQUEST_METHOD" = GET ] || query="insert into orders values ('$QUERY_STRING') returning '$RELEASE'"
if [ "$RELEASE" != 1.2 ] && rows=$(psql "$DATABASE_URL" -qAtc "$query"); then status=200; else status=500; fi
printf 'HTTP/1.1 %s -\r\nContent-Length: %s\r\nConnection: close\r\n\r\n%s' $status ${#rows} "$rows"
END
busybox chmod +x cgi-bin/orders
exec httpd -f -p 8000
