//! What a release gets beside the jobs.

use super::Directory;
use crate::{HIDDEN, TextOptions, load_text};

/// Each secret is between `«` and `»`.
const MARKED: &str = r#"x-word: &word «anchored»
services:
  db:
    image: postgres # für «S3cr3t-one»
    environment:
      <<: {POSTGRES_PASSWORD: «overridden»}
      POSTGRES_PASSWORD: «postgres»
      API_TOKEN: "«a\"b #c»"
      SALT: *word
      AUTH: "true"
      DSN: postgres://app:${PW}@db/app
      URL: postgres://${WHO:-app}:${WORD:-«fallback»}@db/app
      OTHER: ${DB_PASSWORD:-«it$$s»}
      KEY: |
        «first
        second»
      # OLD_PASSWORD: «two words»
    command: serve --password  '«with space»' -p«postgres» --user postgres
  auth:
    profiles: [never]
    build: {context: ., args: [NOTE=ä, 'NPM_TOKEN=«it''s»']}
    command: [redis-server, --requirepass, «S3cr3t-one»]
    # command: ["--requirepass", "«old"]»
volumes:
  share:
    driver_opts: {type: cifs, device: //nas/a, o: "username=a,password=«x;y,,z»,uid=1"}
secrets:
  inline: {content: «words»}
"#;

#[test]
fn the_stored_text_lacks_only_the_secrets() {
    let project = Directory::new(&MARKED.replace(['«', '»'], "")).with(".env", "PW=from-a-file").project();
    let expected = MARKED.split(['«', '»']).step_by(2).collect::<Vec<_>>().join(HIDDEN);
    let files: Vec<_> = project.definition.files.iter().map(|file| (&*file.name, &*file.text)).collect();
    assert_eq!(files, [("compose.yaml", expected.as_str())]);
    assert!(Directory::new(&expected).errors().iter().any(|error| error.contains(HIDDEN)));
}

#[test]
fn no_text_is_stored_if_a_secret_would_remain() {
    let project = Directory::new("services: {s3cr3t: {image: a}}")
        .with("compose.override.yaml", "services: {b: {image: b, environment: {PASSWORD: s3cr3t}}}")
        .project();
    let files: Vec<_> = project.definition.files.iter().map(|file| (&*file.name, &*file.text)).collect();
    assert_eq!(files, [("compose.yaml", ""), ("compose.override.yaml", "")]);
}

#[test]
fn a_text_is_defined_like_its_file_and_reads_no_other() {
    let text = "services: {a: {image: a, volumes: [/data]}}";
    let directory = Directory::new(text).with("values", "A=b");
    assert_eq!(load_text(text, Some("shop"), TextOptions::default()).unwrap().definition, directory.project().definition);
    assert!(load_text(text, None, TextOptions::default()).is_err());
    let reading = format!("services: {{a: {{image: a, env_file: {}}}}}", directory.path("values").display());
    assert!(load_text(&reading, Some("shop"), TextOptions::default()).is_err());
}
