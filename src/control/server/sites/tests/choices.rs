//! Which boxes and volumes a replacement takes, and which it refuses.

use super::*;

const THIRD: NodeId = NodeId(3);

fn boxes(old: NodeId, new: NodeId) -> Boxes {
    Boxes { old: Some(old), new: Some(new) }
}

fn old_box(shop: &Shop, site: &Site, asked: Boxes) -> Result<NodeId, Refusal> {
    plan::plan(&shop.0, site, asked).map(|plan| plan.old)
}

/// The box `NEW` joins the site with a volume of its own.
fn with_volume_on_new_box(change: impl FnOnce(Volume) -> Volume) -> Shop {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    let own = Volume { id: VolumeId(2), node: NEW, name: "cache".into(), ..Volume::clone(shop.0.volume(DATA).unwrap()) };
    shop.write(vec![Write::put(change(own)).into()]);
    shop
}

#[test]
fn a_replacement_in_progress_takes_no_other_boxes() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    shop.join(THIRD, "shop");
    shop.replace(boxes(OLD, NEW), Consent::default()).unwrap();
    for other in [boxes(THIRD, NEW), boxes(OLD, THIRD)] {
        assert!(matches!(old_box(&shop, &shop.site(), other), Err(Refusal::InProgress(_))));
    }
    assert_eq!(old_box(&shop, &shop.site(), boxes(OLD, NEW)), Ok(OLD));
}

#[test]
fn the_old_box_must_belong_to_the_site_or_have_its_data() {
    let mut shop = Shop::new();
    shop.join(NEW, "shop");
    shop.join(THIRD, "elsewhere");
    shop.join(OLD, "elsewhere");
    let named = |site: &Site, old: NodeId| old_box(&shop, site, Boxes { old: Some(old), new: None });
    let site = Site::new("shop".into(), NOW);
    assert_eq!(named(&site, OLD), Ok(OLD));
    assert_eq!(named(&site, NEW), Ok(NEW));
    assert!(matches!(named(&site, THIRD), Err(Refusal::NotInSite(_))));
}

#[test]
fn in_a_site_without_data_the_old_box_is_the_one_that_is_not_new_and_does_not_wait() {
    let mut shop = Shop(State::default());
    let mut site = Site::new("shop".into(), NOW);
    assert_eq!(old_box(&shop, &site, Boxes::default()), Err(Refusal::NoOldBox));

    shop.join(OLD, "shop");
    shop.join(NEW, "shop");
    let Err(Refusal::SeveralOld(names)) = old_box(&shop, &site, Boxes::default()) else { panic!("a box was chosen") };
    assert!([OLD, NEW].iter().all(|id| names.contains(&*shop.0.node(*id).unwrap().name)), "{names}");
    assert_eq!(old_box(&shop, &site, Boxes { old: None, new: Some(NEW) }), Ok(OLD));
    site.waiting.insert(NEW);
    assert_eq!(old_box(&shop, &site, Boxes::default()), Ok(OLD));
}

#[test]
fn a_volume_of_the_new_box_with_another_name_is_not_deleted() {
    let shop = with_volume_on_new_box(|own| own);
    assert!(plan::plan(&shop.0, &shop.site(), boxes(OLD, NEW)).unwrap().displaced.is_empty());
}

#[test]
fn the_new_box_must_not_have_live_data_of_another_site() {
    for deleted_at in [None, Some(NOW)] {
        let shop = with_volume_on_new_box(|own| Volume { site: Some("elsewhere".into()), deleted_at, ..own });
        let is_refused = matches!(old_box(&shop, &shop.site(), boxes(OLD, NEW)), Err(Refusal::OtherSite { .. }));
        assert_eq!(is_refused, deleted_at.is_none());
    }
}

#[test]
fn data_comes_from_a_backup_only_with_consent() {
    let mut shop = Shop::new();
    let mut row = Backups::new(BackupSubject::Volume(DATA), "repository".into(), "tag".into(), NOW);
    row.schedule(Arc::new(BackupPolicy::new(BackupTarget::of("/backups"))), NOW);
    row.set_snapshots(vec![SavedBackup { id: "0a".into(), time: NOW, files: 1, bytes: 1, added_bytes: 1 }]);
    shop.write(vec![Write::put(row).into()]);
    shop.lose(OLD);
    let all_but_backups = Consent { backups: false, empty: true, deletion: true };
    assert_eq!(shop.replace(Boxes::default(), all_but_backups), Err(Refusal::NeedsBackups("data".into())));
}

#[test]
fn a_replacement_remembers_whether_an_operator_had_assigned_the_old_box() {
    for is_assigned in [false, true] {
        let mut shop = Shop::new();
        if is_assigned {
            shop.assign(OLD, "shop");
        }
        shop.replace(Boxes::default(), Consent::default()).unwrap();
        assert_eq!(shop.site().replacement.as_ref().unwrap().was_assigned, is_assigned);
    }
}
