//! Soft and hard deletion of versions and subjects.
//!
//! Invariant: a schema whose id resolves keeps the versions that it references.

use serde_json::json;

use super::request::Selector;
use super::{Action, Plan, Planner};
use crate::error::{Code, Result};
use crate::records::{Key, Record};
use crate::state::Version;
use crate::subject;

impl Planner<'_> {
    pub(super) fn delete_subject(&self, subject: &str) -> Result<Plan> {
        self.authorize(Action::Delete, subject)?;
        self.check_writable(subject)?;
        let last = self.latest(subject, true)?.number;
        let is_hard = self.request.flag("permanent");
        let codes = [Code::SubjectSoftDeleted, Code::SubjectNotSoftDeleted];
        check_stage(
            &format!("Subject '{subject}'"),
            self.latest(subject, false).is_err(),
            is_hard,
            codes,
        )?;
        let versions = Vec::from_iter(self.registry.versions(subject, is_hard));
        for version in &versions {
            self.check_unreferenced(version, |it| it.subject != version.subject)?;
        }
        let records = if is_hard {
            self.hard_deletion(subject, &versions)
        } else {
            vec![
                Key::DeleteSubject(subject.to_owned())
                    .with(json!({ "subject": subject, "version": last })),
            ]
        };
        Ok(Plan::change(
            Vec::from_iter(versions.iter().map(|it| it.number)),
            records,
        ))
    }

    pub(super) fn delete_version(&self, subject: &str, selector: Selector) -> Result<Plan> {
        self.authorize(Action::Delete, subject)?;
        self.check_writable(subject)?;
        let is_hard = self.request.flag("permanent");
        let version = self.select(subject, selector, is_hard || selector != Selector::Latest)?;
        let name = format!("Version {} of subject '{subject}'", version.number);
        check_stage(
            &name,
            version.is_deleted,
            is_hard,
            [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted],
        )?;
        self.check_unreferenced(version, |_| true)?;
        let records = if is_hard {
            self.hard_deletion(subject, &[version])
        } else {
            vec![version.record(true)]
        };
        Ok(Plan::change(version.number, records))
    }

    fn check_unreferenced(
        &self,
        version: &Version,
        remains: impl Fn(&Version) -> bool,
    ) -> Result<()> {
        // A hard deletion also respects soft-deleted referrers.
        let blocks = |it: &&Version| remains(it) && (version.is_deleted || !it.is_deleted);
        let Some(referrer) = self.registry.referrers(version).find(blocks) else {
            return Ok(());
        };
        Err(Code::Referenced.because(format!(
            "The schema with id {} references version {} of subject '{}'. Delete it {}first.",
            referrer.id,
            version.number,
            version.subject,
            if version.is_deleted {
                "permanently "
            } else {
                ""
            }
        )))
    }

    fn hard_deletion(&self, subject: &str, versions: &[&Version]) -> Vec<Record> {
        let mut keys = Vec::from_iter(versions.iter().map(|it| it.key()));
        if self.registry.versions(subject, true).count() == versions.len() {
            let settings = [Key::Config, Key::Mode].map(|kind| kind(subject.to_owned()));
            keys.extend(
                settings
                    .into_iter()
                    .filter(|key| self.registry.own_settings(key).is_some()),
            );
            keys.push(Key::DeleteSubject(subject.to_owned()));
        }
        let mut records = vec![self.last_id_record(subject::context(subject))];
        records.extend(keys.iter().flat_map(|key| self.registry.tombstones(key)));
        records
    }
}

/// A soft deletion must come first, and only once.
fn check_stage(
    name: &str,
    is_deleted: bool,
    is_hard: bool,
    [repeated, skipped]: [Code; 2],
) -> Result<()> {
    match (is_deleted, is_hard) {
        (true, false) => Err(repeated.because(format!(
            "{name} is already soft-deleted. Add permanent=true to remove it."
        ))),
        (false, true) => Err(skipped.because(format!(
            "{name} must be soft-deleted before it is deleted permanently."
        ))),
        _ => Ok(()),
    }
}
