# A web application, a migration and Postgres. In this directory:
#
#   echo DB_PASSWORD=change-me > .env
#   pannier compose up
name: shop

services:
  web:
    image: adminer:5
    ports:
      - "8080:8080"
    environment:
      ADMINER_DEFAULT_SERVER: db
    depends_on:
      migrate:
        condition: service_completed_successfully

  migrate:
    image: postgres:17
    command: ["psql", "-h", "db", "-U", "postgres", "-v", "ON_ERROR_STOP=1", "-f", "/schema.sql"]
    environment:
      PGPASSWORD: ${DB_PASSWORD:?put it into .env}
    volumes:
      - ./schema.sql:/schema.sql:ro
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?put it into .env}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      # While Postgres creates its database, it listens only on its Unix socket.
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "postgres"]
      interval: 10s
      start_period: 2m
      start_interval: 500ms

volumes:
  data:
