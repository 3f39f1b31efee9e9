//! Tests of the conditions about backups and restores.

use k8s_openapi::jiff::Timestamp;

use super::pair;
use super::scene::{DAY_MS, StatusFixture};
use crate::api::report::SaveReport;
use crate::object::ObjectKind;
use crate::observe::backup_run::{BackupRun, RunState};
use crate::observe::local_volume::{LocalVolume, VolumeNodeState};
use crate::plan::{PlanAction, plan};

const HOUR_MS: i64 = DAY_MS / 24;

/// Returns an ensemble with this schedule, at midnight.
fn scheduled(schedule: &str) -> StatusFixture {
    let mut scene = StatusFixture::settled();
    scene.apply(&format!("{{backup: {{schedule: '{schedule}', to: {{s3: {{url: 's3://backups/main'}}}}}}}}"));
    scene.write_objects();
    scene.observed.backup_runs = Some(Vec::new());
    scene
}

/// Adds a Job of an earlier spec that starts now.
fn add_run(scene: &mut StatusFixture, state: RunState) {
    let runs = scene.observed.backup_runs.get_or_insert_default();
    let (name, is_active) =
        (format!("run-{}", runs.len()), matches!(state, RunState::Running | RunState::Stuck(_)));
    let (uid, template_hash) = (name.clone(), String::new());
    runs.push(BackupRun { name, uid, created_ms: scene.now_ms, template_hash, is_active, state });
}

fn succeed(scene: &mut StatusFixture, newest_foreign: Option<&str>) {
    let (file, newest_foreign) = ("s3://backups/main/one.gz".to_owned(), newest_foreign.map(str::to_owned));
    let report = SaveReport { file, newest_foreign, foreign: 0 };
    let now = Timestamp::from_millisecond(scene.now_ms).expect("a time");
    add_run(scene, RunState::Succeeded(now, Some(report)));
}

/// Returns what the next plan does to Jobs.
fn job_actions(scene: &mut StatusFixture) -> Vec<&'static str> {
    scene.tell();
    let verb =
        |action: &PlanAction| if matches!(action, PlanAction::Delete { .. }) { "delete" } else { "create" };
    let is_of_job =
        |action: &&PlanAction| action.object().is_some_and(|key| key.to_string().starts_with("Job "));
    plan(&scene.desired(), &scene.observed, scene.now_ms).actions.iter().filter(is_of_job).map(verb).collect()
}

#[test]
fn backup_is_healthy_only_while_it_is_as_recent_as_the_schedule() {
    let mut scene = scheduled("0 3 * * *");
    assert_eq!(scene.says("BackupHealthy"), pair("False", "NoBackupYet"));
    succeed(&mut scene, None);
    scene.now_ms += 3 * HOUR_MS;
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));

    // The CronJob has missed its time, and records nothing.
    scene.now_ms += HOUR_MS / 2;
    assert_eq!(scene.says("BackupHealthy"), pair("False", "BackupOverdue"));
    add_run(&mut scene, RunState::Running);
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));
    scene.now_ms += 56 * DAY_MS;
    assert_eq!(scene.says("BackupHealthy"), pair("False", "BackupOverdue"), "a Job that hangs");
}

#[test]
fn failed_backup_counts_while_the_next_job_runs() {
    let mut scene = scheduled("* * * * *");
    succeed(&mut scene, None);
    scene.now_ms += 60_000;
    add_run(&mut scene, RunState::Failed("wrong key".to_owned()));
    add_run(&mut scene, RunState::Running);
    assert_eq!(scene.says("BackupHealthy"), pair("False", "BackupFailed"));
    assert!(scene.condition("BackupHealthy").message.ends_with("Job run-1 failed: wrong key"));

    scene.now_ms += 1_000;
    succeed(&mut scene, None);
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));
}

#[test]
fn backup_in_an_earlier_folder_does_not_count() {
    let mut scene = scheduled("@daily");
    succeed(&mut scene, None);
    scene.apply("{backup: {schedule: '@daily', to: {s3: {url: 's3://backups/main/new'}}}}");
    assert_eq!(scene.says("BackupHealthy"), pair("False", "NoBackupYet"));
}

#[test]
fn backup_in_an_earlier_store_does_not_count() {
    let mut scene = scheduled("@daily");
    succeed(&mut scene, None);
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));

    scene.apply(
        "{backup: {schedule: '@daily', to: {s3: {url: 's3://backups/main', endpoint: 'https://new'}}}}",
    );
    for _ in 0..2 {
        assert_eq!(scene.says("BackupHealthy"), pair("False", "NoBackupYet"));
    }
}

#[test]
fn every_kind_of_schedule_has_a_due_time() {
    for (schedule, hours) in [
        ("@daily", 24),
        ("@midnight", 24),
        ("0 1/6 * * ?", 1),
        ("0 0 * JAN MON-fri", 24),
        ("@every 6h", 6),
        ("@every 1h60m", 2),
        ("@every 30m1.5h", 2),
        ("@every .5h1800000ms", 1),
    ] {
        let mut scene = scheduled(schedule);
        scene.now_ms += DAY_MS;
        succeed(&mut scene, None);
        let due_ms = scene.tell().backup.due_time.map(|due| due.0.as_millisecond());
        assert_eq!(due_ms, Some(scene.now_ms + hours * HOUR_MS), "{schedule}");
    }
}

#[test]
fn stuck_job_is_named_and_replaced_after_a_change_of_the_spec() {
    let mut scene = scheduled("@daily");
    add_run(&mut scene, RunState::Running);
    assert_eq!(job_actions(&mut scene), [""; 0], "it may still succeed");

    scene.observed.backup_runs = None;
    add_run(&mut scene, RunState::Stuck("secret not found".to_owned()));
    assert_eq!(scene.says("BackupHealthy"), pair("False", "JobCannotStart"));
    assert_eq!(job_actions(&mut scene), ["delete"]);
    scene.observed.backup_runs = Some(Vec::new());
    assert_eq!(job_actions(&mut scene), ["create"]);
    succeed(&mut scene, None);
    assert_eq!(job_actions(&mut scene), [""; 0]);
}

#[test]
fn full_disks_do_not_hold_back_a_backup_job() {
    let mut scene = scheduled("@daily");
    scene.fill_disks(&["main-0", "main-1"]);
    assert_eq!(job_actions(&mut scene), ["create"]);
}

#[test]
fn revert_to_the_template_of_the_last_success_starts_a_job() {
    let mut scene = scheduled("@daily");
    let schedule = scene.observed.objects.iter().find(|(key, _)| key.kind == ObjectKind::CronJob);
    let template = &schedule.expect("there is a schedule").1["spec"]["jobTemplate"];
    let hash = template["metadata"]["annotations"]["quorate.dev/template-hash"].as_str();
    let hash = hash.expect("the template has a hash").to_owned();
    let use_current_template = |scene: &mut StatusFixture| {
        scene.observed.backup_runs.iter_mut().flatten().for_each(|run| run.template_hash.clone_from(&hash));
    };

    // The next Job was stuck with a wrong template, and has been deleted after the revert.
    succeed(&mut scene, None);
    use_current_template(&mut scene);
    scene.now_ms += DAY_MS + HOUR_MS;
    assert_eq!(job_actions(&mut scene), ["create"]);

    add_run(&mut scene, RunState::Failed("wrong key".to_owned()));
    use_current_template(&mut scene);
    assert_eq!(job_actions(&mut scene), [""; 0], "it is tried once");
}

#[test]
fn backup_becomes_overdue_without_a_cron_job() {
    let mut scene = scheduled("@daily");
    succeed(&mut scene, None);
    scene.observed.objects.retain(|key, _| key.kind != ObjectKind::CronJob);
    scene.now_ms += 2 * DAY_MS;
    assert_eq!(scene.says("BackupHealthy"), pair("False", "BackupOverdue"));
}

#[test]
fn foreign_backups_point_to_a_restore_after_their_job_is_gone() {
    let mut scene = scheduled("@daily");
    succeed(&mut scene, Some("s3://backups/main/old.gz"));
    scene.tell();
    scene.observed.backup_runs = Some(Vec::new());
    let condition = scene.condition("ForeignBackups");
    assert_eq!(condition.status, "True");
    assert!(condition.message.contains("bootstrap.restore") && condition.message.ends_with("main/old.gz"));
}

#[test]
fn restore_in_a_living_ensemble_is_reported_as_having_no_effect() {
    let mut scene = StatusFixture::settled();
    scene.apply("{bootstrap: {restore: {from: {s3: {url: 's3://backups/main', credentialsSecret: aws}}}}}");
    assert!(scene.condition("SpecAccepted").message.contains("bootstrap.restore has no effect"));
    assert_eq!(scene.says("RolloutComplete"), pair("True", "UpToDate"));
}

#[test]
fn lost_volume_makes_backups_unhealthy_until_the_next_one() {
    let mut scene = scheduled("0 3 * * *");
    succeed(&mut scene, None);
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));

    scene.now_ms += HOUR_MS;
    let [claim, claim_uid, name, node] = ["backups", "1", "disk", "node-3"].map(str::to_owned);
    scene.observed.lost_backup_volume =
        Some(LocalVolume { claim, claim_uid, name, node, node_state: VolumeNodeState::Gone });
    assert_eq!(scene.says("BackupHealthy"), pair("False", "VolumeLost"));
    assert!(scene.condition("BackupHealthy").message.contains("PVC backups on node node-3"));
    assert!(job_actions(&mut scene).is_empty(), "no Job can mount the volume");

    // The user replaces the PVC.
    scene.observed.lost_backup_volume = None;
    assert_eq!(scene.says("BackupHealthy"), pair("False", "VolumeLost"));
    assert_eq!(job_actions(&mut scene), ["create"]);
    scene.now_ms += 60_000;
    succeed(&mut scene, None);
    assert_eq!(scene.says("BackupHealthy"), pair("True", "AsScheduled"));
}
