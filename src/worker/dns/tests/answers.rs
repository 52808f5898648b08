use std::collections::BTreeSet;
use std::sync::Arc;

use domain::base::Rtype;
use domain::base::iana::Rcode;

use super::fixtures::{Answer, Fixture, ask, ask_by, query, settings};
use crate::{Resolver, Transport};

const SOA: &str = "consul SOA ns.consul hostmaster.consul 1 3600 600 86400 0";

#[tokio::test]
async fn a_service_has_addresses_and_ports() {
    let answer = ask("web.service.consul", Rtype::A).await;
    assert_eq!(answer.answers, ["web.service.consul A 10.0.0.5", "web.service.consul A 10.0.0.6"]);
    assert!(answer.authority.is_empty());
    assert_eq!(ask("primary.east.db.service.consul", Rtype::A).await.answers.len(), 1);
    assert_eq!(ask("v6.service.consul", Rtype::AAAA).await.answers, ["v6.service.consul AAAA fd00::5"]);
    assert_eq!(ask("web.default.service.nomad", Rtype::A).await.answers.len(), 2);

    let answer = ask("_web._tcp.service.dc1.consul", Rtype::SRV).await;
    assert_eq!(answer.answers.len(), 2);
    assert!(answer.answers[0].ends_with("SRV 1 1 8080 node-1.node.dc1.consul"), "{answer:?}");
    assert_eq!(answer.additional, ["node-1.node.dc1.consul A 10.0.0.5", "node-2.node.dc1.consul A 10.0.0.6"]);
    let answer = ask("db.service.pannier", Rtype::SRV).await;
    assert_eq!(answer.answers, ["db.service.pannier SRV 1 1 5432 ac1a4009.addr.dc1.pannier"]);
    assert_eq!(answer.additional, ["ac1a4009.addr.dc1.pannier A 172.26.64.9"]);
}

#[tokio::test]
async fn missing_names_and_missing_types_differ() {
    let missing = ask("nothing.service.consul", Rtype::A).await;
    assert_eq!((missing.code, missing.authority), (Rcode::NXDOMAIN, vec![SOA.to_owned()]));
    // With any other response, musl would ignore the A answer too.
    let other_type = ask("web.service.consul", Rtype::AAAA).await;
    assert_eq!((other_type.code, other_type.answers.len(), other_type.authority), (Rcode::NOERROR, 0, vec![SOA.to_owned()]));
    // An unknown record type is not an error either.
    assert_eq!(ask("web.service.consul", Rtype::from_int(65_280)).await.code, Rcode::NOERROR);
    assert_eq!(ask("lost.service.consul", Rtype::A).await.code, Rcode::SERVFAIL);
    assert_eq!(ask("slow.service.consul", Rtype::A).await.code, Rcode::SERVFAIL);
    assert_eq!(ask("example.com", Rtype::A).await.code, Rcode::REFUSED);
}

#[tokio::test]
async fn nodes_addresses_and_the_zone() {
    assert_eq!(ask("NODE-1.node.Consul", Rtype::A).await.answers, ["NODE-1.node.Consul A 10.0.0.5"]);
    let text = ask("node-1.node.consul", Rtype::TXT).await.answers;
    assert!(text.len() == 2 && text[1].contains("rack=r1"), "{text:?}");
    assert_eq!(ask("0a000005.addr.dc1.consul", Rtype::A).await.answers, ["0a000005.addr.dc1.consul A 10.0.0.5"]);
    assert_eq!(ask("5.0.0.10.in-addr.arpa", Rtype::PTR).await.answers, ["5.0.0.10.in-addr.arpa PTR node-1.node.dc1.consul"]);
    assert_eq!(ask("consul", Rtype::SOA).await.answers, [SOA]);
    assert_eq!(ask("consul", Rtype::NS).await.answers, ["consul NS ns.consul"]);
    assert_eq!(ask("mail.service.consul", Rtype::A).await.answers, ["mail.service.consul CNAME mx.example.com"]);
}

#[tokio::test]
async fn ten_thousand_instances_fill_the_answer() {
    let plain = ask("many.service.consul", Rtype::A).await;
    assert!(plain.truncated && plain.size <= 512 && plain.answers.len() > 25, "{plain:?}");
    let edns = ask_by(Transport::Udp, "many.service.consul", Rtype::A, Some(4096)).await;
    assert!(edns.truncated && edns.size <= 1232 && edns.answers.len() > 70, "{edns:?}");
    let stream = ask_by(Transport::Tcp, "many.service.consul", Rtype::A, None).await;
    assert!(!stream.truncated && stream.answers.len() > 4_000, "{} answers", stream.answers.len());
    let services = ask_by(Transport::Udp, "many.service.consul", Rtype::SRV, Some(1232)).await;
    assert!(services.truncated && services.size <= 1232 && services.answers.len() > 10, "{services:?}");
    // The selection differs each time.
    let first: BTreeSet<_> = plain.answers.into_iter().collect();
    assert_ne!(first, ask("many.service.consul", Rtype::A).await.answers.into_iter().collect());
}

#[tokio::test]
async fn every_instance_is_first_sometimes() {
    let resolver = Resolver::new(settings(), Arc::new(Fixture));
    let query = query("web.service.consul", Rtype::A, None);
    let mut firsts = BTreeSet::new();
    for _ in 0..100 {
        let answer = resolver.answer(&query, Transport::Udp).await.unwrap();
        firsts.insert(answer[answer.len() - 1]);
    }
    assert_eq!(firsts, [5, 6].into());
}

#[tokio::test]
async fn malformed_messages_get_an_error_or_nothing() {
    let resolver = Resolver::new(settings(), Arc::new(Fixture));
    let good = query("web.service.consul", Rtype::SRV, Some(1232));
    assert!(resolver.answer(&good[..11], Transport::Udp).await.is_none());
    let mut reply = good.clone();
    reply[2] |= 0x80;
    assert!(resolver.answer(&reply, Transport::Udp).await.is_none(), "an answer is never answered");
    assert_eq!(Answer::read(&resolver.answer(&good[..20], Transport::Udp).await.unwrap()).code, Rcode::FORMERR);
    let mut update = good.clone();
    update[2] |= 5 << 3;
    assert_eq!(Answer::read(&resolver.answer(&update, Transport::Udp).await.unwrap()).code, Rcode::NOTIMP);
    // Changes every byte, and truncates the message at every position.
    for position in 2..good.len() {
        for value in [0, 1, 0x3f, 0x7f, 0xc0, 0xff] {
            let mut bad = good.clone();
            bad[position] = value;
            for message in [&bad[..], &bad[..position]] {
                if let Some(answer) = resolver.answer(message, Transport::Udp).await {
                    assert!(answer.len() <= 1232);
                }
            }
        }
    }
}

#[test]
fn a_question_that_comes_again_is_answered_alike_in_another_order() {
    let resolver = Resolver::new(settings(), Arc::new(Fixture));
    for edns in [None, Some(1232)] {
        let mut first = BTreeSet::new();
        for id in 0..64u8 {
            let mut asked = query("Web.service.consul", Rtype::A, edns);
            let own = std::mem::replace(&mut asked[1], id);
            let mut reply = resolver.answer_at_once(&asked, Transport::Udp).unwrap();
            assert_eq!(std::mem::replace(&mut reply[1], own), id);
            let answers = Answer::read(&reply).answers;
            assert_eq!(answers.iter().collect::<BTreeSet<_>>().len(), 2, "{answers:?}");
            // The position of the first address: after the question and the first 12 bytes of the record.
            let address = asked.len() - edns.map_or(0, |_| 11) + 12;
            first.insert(reply[address..address + 4].to_vec());
        }
        assert_eq!(first.len(), 2, "each address comes first at times");
    }
    for (name, record_type) in [("web.service.consul", Rtype::SRV), ("web.service.consul", Rtype::AAAA)] {
        let [once, again] =
            [(); 2].map(|()| Answer::read(&resolver.answer_at_once(&query(name, record_type, None), Transport::Udp).unwrap()));
        assert_eq!((once.answers.len(), once.authority.len()), (again.answers.len(), again.authority.len()));
    }
}
