//! Encrypted backups in the format of restic, in a directory or in S3.
