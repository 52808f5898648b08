//! The project of `first-site.md` with real programs, in the cluster network: nginx on port 80 in front of gunicorn, uploads that nginx
//! serves from a read-only mount, and Postgres. Visitors place orders and follow an event stream, and no planned act may fail a request.

mod images;

use std::fs;

use pannier_kit::builders::Builder;
use pannier_kit::comes_true;
use pannier_kit::guide::Guide;

use super::site::{DATABASE_SUBSTITUTIONS, SUBSTITUTIONS, Site};
use super::terminal::Terminal;
use super::{VISITORS, all_requests, assert_served_by, failed, get, start_visitor, wait_for, wait_for_standbys};

/// Takes the place of the route of the guide's application.
const FRONT: &str = "
  front:
    build: front
    restart: unless-stopped
    depends_on: [web]
    volumes:
      - uploads:/srv/uploads:ro
    x-pannier:
      hosts: [shop.example.org]
      port: 80
";

const DOCKERFILE: &str = r#"FROM 10.77.0.4:5000/python:3
WORKDIR /app
COPY shop.py release ./
CMD ["python3", "-m", "gunicorn", "--bind", ":8000", "--threads", "8", "--graceful-timeout", "2", "shop:application"]
"#;

const RELEASE: &str = "cd shop\npannier compose up --build --wait";

struct Shop {
    site: Site,
}

impl Shop {
    /// Deploys the release 1.0, and starts the visitors. `None`: a program is missing, which is reported.
    fn deploy(builder: fn(&str) -> Option<Builder>) -> Option<Self> {
        let site = Site::with_builder(builder)?;
        images::push(&site.registry)?;
        let shop = Self { site };
        let mut guide = Guide::open("first-site");
        SUBSTITUTIONS.iter().chain(&DATABASE_SUBSTITUTIONS).for_each(|(text, value)| guide.substitute(text, value));
        // Python needs some seconds to start on a busy machine.
        guide.substitute("start_period: 0s", "start_period: 10s");
        shop.install(&mut guide);
        guide.skip_block();
        shop.write_project(guide.file("`compose.yaml` of the project:"));
        shop.first().run(&format!("cd shop\n{}", guide.typed("On the first machine, in a clone of the project:", 1)));
        let output = shop.first().run(RELEASE);
        assert!(output.contains("https://shop.example.org"), "{output}");
        wait_for_standbys(shop.first());
        wait_for(&shop.site, "https://shop.example.org/health");
        let address = shop.first().run("pannier compose -p shop exec -T front hostname -i");
        assert!(address.starts_with("10.96."), "nginx is outside the cluster network: {address}");
        for visitor in VISITORS {
            start_visitor(&shop.site, visitor, "");
        }
        // Like a browser, it opens the stream again when that ends.
        let follow = "curl -sN --cacert roots.pem https://shop.example.org/events";
        shop.site.outside().run(&format!("for attempt in $(seq 1000); do {follow} || true; sleep 0.2; done >events 2>&1 &"));
        shop.assert_serves("1.0");
        Some(shop)
    }

    fn first(&self) -> Terminal<'_> {
        self.site.machines()[0].1
    }

    fn install(&self, guide: &mut Guide) {
        let output = self.first().run(&guide.typed("On the first machine:", 1));
        // The default range of `install -network` has the addresses of these machines.
        self.first().run("pannier network enable -range 10.96.0.0/13");
        guide.substitute("-token TOKEN", &format!("-token {}", output.lines().last().expect("a token")));
        let join = guide.typed("On each of the other two machines:", 2);
        for (_, machine) in &self.site.machines()[1..] {
            machine.run(&join);
        }
    }

    fn write_project(&self, guide_file: String) {
        let mut file = replaced(&guide_file, "    x-pannier:\n      hosts: [shop.example.org]\n      port: 8000\n", FRONT);
        file = replaced(&file, "command: migrate", "command: python3 shop.py");
        self.first().run("mkdir -p shop/front");
        self.first().write("shop/compose.yaml", &file);
        self.first().write("shop/Dockerfile", DOCKERFILE);
        self.first().write("shop/front/Dockerfile", "FROM 10.77.0.4:5000/nginx:1\nCOPY nginx.conf /etc/nginx/\n");
        self.first().write("shop/front/nginx.conf", include_str!("nginx.conf"));
        self.first().write("shop/shop.py", include_str!("shop.py"));
        self.first().write("shop/release", "1.0");
    }

    fn release(&self, release: &str) {
        self.first().write("shop/release", release);
        self.first().run(RELEASE);
        self.assert_serves(release);
    }

    fn release_broken_code(&self, running: &str) {
        self.first().write("shop/release", "1.2");
        let output = self.first().run_failing(RELEASE);
        assert!(output.contains("The previous version runs again"), "{output}");
        self.assert_serves(running);
    }

    fn restart(&self, services: &str, running: &str) {
        self.first().run(&format!("pannier compose -p shop restart {services}"));
        self.assert_serves(running);
    }

    /// Moves the project away from its machine.
    fn maintain(&self, running: &str) {
        let machine = self.site.database_machine();
        self.first().run(&format!("pannier node maintenance {machine}"));
        assert_ne!(self.site.database_machine(), machine);
        self.assert_serves(running);
        self.first().run(&format!("pannier node maintenance -end {machine}"));
    }

    /// Waits until this release answers the orders and the stream. No request has failed so far.
    fn assert_serves(&self, release: &str) {
        let events = self.site.outside().0.dir().join("events");
        let before = fs::read_to_string(&events).unwrap_or_default().len();
        let has_event = || fs::read_to_string(&events).is_ok_and(|text| text[before..].contains(&format!("data: {release}")));
        let is_streamed = comes_true(has_event);
        let logs = || self.first().try_run("pannier compose -p shop logs --timestamps --tail 8").1;
        assert_eq!(failed(&all_requests(&self.site)), Vec::<&String>::new(), "{}", logs());
        assert!(is_streamed, "the stream has no event of {release}:\n{}", logs());
        assert_served_by(&self.site, release);
    }

    /// Each confirmed order is in the database, and nginx serves the uploads of the first and the last.
    fn assert_nothing_is_lost(&self) {
        let requests = all_requests(&self.site);
        assert_eq!(failed(&requests), Vec::<&String>::new());
        let orders: Vec<&str> = requests.iter().filter_map(|request| request.split(' ').next()).collect();
        let (_, rows) = get(&self.site, "m1", "https://shop.example.org/cgi-bin/orders");
        assert_eq!(orders.iter().find(|order| !rows.lines().any(|row| row == **order)), None);
        for order in [orders[0], orders[orders.len() - 1]] {
            assert_eq!(get(&self.site, "m1", &format!("https://shop.example.org/uploads/{order}")), (true, "order".to_owned()));
        }
    }
}

fn replaced(text: &str, old: &str, new: &str) -> String {
    assert!(text.contains(old), "the guide's file lacks {old:?}");
    text.replace(old, new)
}

#[test]
fn releases_and_a_restart_fail_no_request() {
    let Some(shop) = Shop::deploy(Builder::docker) else { return };
    shop.release("1.1");
    shop.release_broken_code("1.1");
    shop.restart("web", "1.1");
    shop.assert_nothing_is_lost();
}

fn assert_no_planned_act_fails_a_request(builder: fn(&str) -> Option<Builder>) {
    let Some(shop) = Shop::deploy(builder) else { return };
    shop.release("1.1");
    shop.release_broken_code("1.1");
    shop.first().run("cd shop\npannier compose run --rm --build -T web cat release");
    shop.release("1.3");
    shop.maintain("1.3");
    shop.release("1.4");
    shop.restart("", "1.4");
    shop.restart("web", "1.4");
    shop.assert_nothing_is_lost();
}

#[test]
fn all_acts_fail_no_request_with_docker() {
    assert_no_planned_act_fails_a_request(Builder::docker);
}

#[test]
fn all_acts_fail_no_request_with_podman() {
    assert_no_planned_act_fails_a_request(Builder::podman);
}
