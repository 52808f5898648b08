-- Runs again at each `up`, so it must be safe to repeat.
CREATE TABLE IF NOT EXISTS orders (item text NOT NULL);
CREATE TABLE IF NOT EXISTS migrations (applied timestamptz NOT NULL DEFAULT now());
INSERT INTO migrations DEFAULT VALUES;
