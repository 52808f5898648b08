//! A mail server that refuses some recipients.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use super::*;
use crate::{Failure, Message, Watcher, mail, outbox, targets};
use pannier_model::Text;
use pannier_model::alert::{Alert, DeferredMail, MailTarget};

/// Serves one connection, and returns the number of messages.
fn serve(listener: &TcpListener) -> usize {
    let (mut stream, _) = listener.accept().unwrap();
    stream.write_all(b"220 test\r\n").unwrap();
    let (mut messages, mut is_text) = (0, false);
    for line in BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok) {
        let reply = match line.as_str() {
            "." => {
                (messages, is_text) = (messages + 1, false);
                "250 queued"
            }
            _ if is_text => continue,
            "DATA" => {
                is_text = true;
                "354 go on"
            }
            "RCPT TO:<closed@example.org>" => "550 no such mailbox",
            "RCPT TO:<busy@example.org>" => "451 try again",
            _ => "250 ok",
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).unwrap();
    }
    messages
}

/// Returns the result of `send` and the number of messages that the server has got.
fn with_server<T>(names: &[&str], send: impl FnOnce(&MailTarget) -> T) -> (T, usize) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("smtp+plain://{}", listener.local_addr().unwrap());
    let to: Vec<String> = names.iter().map(|name| format!("{name}@example.org")).collect();
    let Ok(AlertTarget::Mail(target)) = targets::mail(&server, "", "", &to) else { panic!("a target") };
    let served = std::thread::spawn(move || serve(&listener));
    (send(&target), served.join().unwrap())
}

fn send(names: &[&str], message: &Message) -> (Failure, usize) {
    with_server(names, |target| mail::send(target, "", message, &[]).unwrap_err())
}

#[test]
fn a_refused_recipient_is_shown_and_the_others_get_the_mail_once() {
    let mut state = cluster(&["web"]);
    fail(&mut state, "web");
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    let mut channel = channel();
    channel.record.alerts = vec![Alert { condition: conditions.iter().next().unwrap().clone(), began_at: at(1), sent_at: None, end: None }];
    let message = outbox::next_message(&channel, &conditions, &state, at(2)).unwrap();

    let (failure, messages) = send(&["closed", "busy"], &message);
    assert!(messages == 0 && !failure.is_partial(), "{failure}");
    assert!(failure.describe_test().starts_with("the test message was not delivered: "));

    let (failure, messages) = send(&["closed", "ann", "busy"], &message);
    assert_eq!((messages, failure.deferred()), (1, vec![Text::from("busy@example.org")]));
    assert!(failure.describe_test().starts_with("the test message has reached only some recipients: "));
    channel.record = outbox::record_attempt(&channel, &message, Some(&failure), at(2)).unwrap();
    assert!(channel.record.failure.as_deref().unwrap().contains("closed@example.org"));
    assert_eq!(outbox::next_message(&channel, &conditions, &state, at(3)), None);
    let delivered = outbox::after_retry(channel.record.deferred[0].clone(), None, at(3));
    channel.record = outbox::record_retry(&channel, &delivered).unwrap();
    assert!(channel.record.deferred.is_empty() && channel.record.failure.is_some());
}

#[test]
fn a_new_leader_finds_a_deferred_mail_in_the_record_and_sends_only_what_is_missing() {
    let mut state = cluster(&["web"]);
    fail(&mut state, "web");
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    let alerts = vec![Alert { condition: conditions.iter().next().unwrap().clone(), began_at: at(1), sent_at: None, end: None }];
    let message = Message { id: "1".to_owned(), channel: "ops".into(), alerts };
    let mut channel = channel();
    let (failure, _) = send(&["ann", "busy"], &message);
    channel.record = outbox::record_attempt(&channel, &message, Some(&failure), at(2)).unwrap();

    // The record also keeps the mail when another alert begins.
    let mut watcher = Watcher::default();
    for seconds in [3, 40] {
        watcher.observe(&channel, &conditions, at(seconds));
    }
    channel.record = watcher.update(&channel, &conditions, &state, &Observations::default()).unwrap();
    let stored = channel.record.deferred[0].clone();
    assert_eq!(stored.recipients, [Text::from("busy@example.org")]);
    assert!(stored.text.contains("exit code 3"), "{}", stored.text);

    let again = |deferred: &DeferredMail| with_server(&["ann", "busy"], |target| mail::send_again(target, "", "ops", deferred, &[]).err());
    let (failure, messages) = again(&stored);
    assert_eq!((messages, &outbox::after_retry(stored.clone(), failure.as_ref(), at(100))), (0, &stored));
    let given_up = outbox::record_retry(&channel, &outbox::after_retry(stored.clone(), failure.as_ref(), at(400_000))).unwrap();
    assert!(given_up.deferred.is_empty() && given_up.failure.is_some());

    assert_eq!(again(&DeferredMail { recipients: vec!["free@example.org".into()], ..stored.clone() }), (None, 1));
    let delivered = outbox::record_retry(&channel, &outbox::after_retry(stored, None, at(100))).unwrap();
    assert!(delivered.deferred.is_empty() && delivered.failure.is_none());

    for (recipient, kept) in [("busy@example.org", 1), ("ann@example.org", 0)] {
        let target = targets::mail("smtp+plain://mail.example.org", "", "", &[recipient.to_owned()]).unwrap();
        assert_eq!(outbox::inherited(&AlertChannel { target, ..channel.clone() }, &channel.record).deferred.len(), kept);
    }
}

#[test]
fn a_recipient_gets_its_mails_in_their_order() {
    let mut state = cluster(&["web"]);
    fail(&mut state, "web");
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    let alerts = vec![Alert { condition: conditions.iter().next().unwrap().clone(), began_at: at(1), sent_at: None, end: None }];
    let first = Message { id: "1".to_owned(), channel: "ops".into(), alerts };
    let second = Message { id: "2".to_owned(), ..first.clone() };
    let late = vec![Text::from("late@example.org")];
    let greylisted = Failure { refused: vec![crate::Refusal { recipient: late[0].clone(), is_temporary: true }], ..Failure::new("450") };
    let mut channel = channel();
    channel.record = outbox::record_attempt(&channel, &first, Some(&greylisted), at(2)).unwrap();

    // The server would accept this recipient now.
    let waiting = outbox::waiting_recipients(&channel.record, "2");
    let (failure, messages) = with_server(&["ann", "late"], |target| mail::send(target, "", &second, &waiting).unwrap_err());
    assert_eq!((messages, &failure.deferred()), (1, &late));
    let (unsent, _) = with_server(&["closed", "late"], |target| mail::send(target, "", &second, &waiting).unwrap_err());
    assert!(!unsent.is_partial(), "{unsent}");
    channel.record = outbox::record_attempt(&channel, &second, Some(&failure), at(3)).unwrap();
    assert_eq!(outbox::waiting_recipients(&channel.record, "2"), late);

    for id in ["1", "2"] {
        assert!(outbox::waiting_recipients(&channel.record, id).is_empty() && channel.record.failure.is_some());
        let delivered = outbox::after_retry(channel.record.deferred[0].clone(), None, at(60));
        channel.record = outbox::record_retry(&channel, &delivered).unwrap();
    }
    assert!(channel.record.deferred.is_empty() && channel.record.failure.is_none());
}

#[test]
fn a_deferred_mail_is_given_up_when_its_last_recipient_is_refused_permanently() {
    let (id, title, text) = ("1".to_owned(), "title".to_owned(), "text".to_owned());
    let recipients = vec![Text::from("closed@example.org")];
    let deferred = DeferredMail { id, title, text, recipients, deferred_at: at(1), failure: Some("450".into()) };
    let (failure, _) = with_server(&["ann", "closed"], |target| mail::send_again(target, "", "ops", &deferred, &[]).unwrap_err());
    let after = outbox::after_retry(deferred, Some(&failure), at(60));
    assert!(after.recipients.is_empty() && after.failure.is_none());
}
