//! What the user asks for, and the access that follows from it.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::client::Access;

pub const PREFIXES: [&str; 2] = ["/jobs/", "/payroll/"];
const USERS: [&str; 2] = ["batch", "shop"];

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Adds the user, or gives it another prefix.
    Declare(&'static str, &'static str),
    Remove(&'static str),
    /// Removes the field `users`.
    RemoveAll,
    RaiseVersion(&'static str),
    /// Reverts the commit that has set `certificateVersion`.
    DropVersion(&'static str),
    Annotate(&'static str),
    /// One commit removes the user, and mistypes a time zone.
    RemoveBesideTypo(&'static str),
    /// Corrects a typo, or mistypes a time zone.
    ToggleTypo,
    /// Ends every prefix in `*`, which makes the list itself invalid.
    AddWildcards,
    TogglePause,
    Failover,
    RestartOperator,
    RestartWithoutOperator,
    /// The resource is deleted and applied again, on the retained volumes and CA.
    Recreate {
        keeps_users: bool,
    },
    /// The same, on the volumes as they were at the last recreation.
    RestoreVolumes,
    SaveSecrets,
    /// The Secrets return as they were saved.
    RestoreSecrets,
}

impl Event {
    pub fn stops_nodes(self) -> bool {
        matches!(
            self,
            Self::Failover
                | Self::RestartWithoutOperator
                | Self::Recreate { .. }
                | Self::RestoreVolumes
        )
    }
}

/// A user from the edit that adds or rotates it until the one that removes or rotates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub user: &'static str,
    number: u32,
}

#[derive(Clone, Debug, Default)]
struct User {
    number: u32,
    prefix: &'static str,
    version: Option<u32>,
    annotation: Option<u32>,
    /// `None` until the store has the user. Its prefix can then be gone, until a new one may be granted.
    granted: Option<Vec<&'static str>>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Model {
    users: BTreeMap<&'static str, User>,
    has_field: bool,
    has_typo: bool,
    /// The typo is in the prefixes.
    has_wildcards: bool,
    is_paused: bool,
    has_old_volumes: bool,
    saved: Option<BTreeMap<&'static str, User>>,
    counter: u32,
}

impl Model {
    pub fn new() -> Self {
        let mut model = Self::default();
        for (user, prefix) in USERS.into_iter().zip(PREFIXES) {
            model.apply(Event::Declare(user, prefix));
        }
        model
    }

    pub fn draw(&self, random: &mut StdRng) -> Event {
        loop {
            let user = USERS[random.random_range(0..USERS.len())];
            let is_declared = self.users.contains_key(user);
            return match random.random_range(0..25) {
                0..5 => Event::Declare(user, PREFIXES[random.random_range(0..PREFIXES.len())]),
                5..8 if is_declared => Event::Remove(user),
                8 if self.has_field => Event::RemoveAll,
                9 if is_declared => Event::RaiseVersion(user),
                10 if is_declared => Event::DropVersion(user),
                11 if is_declared => Event::Annotate(user),
                12 if is_declared => Event::RemoveBesideTypo(user),
                13 => Event::ToggleTypo,
                14 => Event::TogglePause,
                15 if self.has_typo => Event::ToggleTypo,
                16 if self.is_paused => Event::TogglePause,
                16 | 17 if !self.is_paused => Event::Failover,
                18 => Event::RestartOperator,
                19 if !self.is_paused => Event::RestartWithoutOperator,
                20 => Event::Recreate {
                    keeps_users: random.random(),
                },
                21 if self.has_old_volumes => Event::RestoreVolumes,
                22 | 23 if self.saved.is_some() && self.may_grant() => Event::RestoreSecrets,
                22 => Event::SaveSecrets,
                24 if !self.users.is_empty() => Event::AddWildcards,
                _ => continue,
            };
        }
    }

    pub fn apply(&mut self, event: Event) {
        self.counter += 1;
        let number = self.counter;
        match event {
            Event::Declare(name, prefix) => {
                let new = User {
                    number,
                    ..User::default()
                };
                self.users.entry(name).or_insert(new).prefix = prefix;
                self.has_field = true;
            }
            Event::Remove(name) => _ = self.users.remove(name),
            Event::RemoveAll => (self.users, self.has_field) = (BTreeMap::new(), false),
            Event::RaiseVersion(name) => self.rotate(name).version = Some(number),
            Event::DropVersion(name) => self.users.get_mut(name).unwrap().version = None,
            Event::Annotate(name) => self.rotate(name).annotation = Some(number),
            Event::RemoveBesideTypo(name) => {
                self.users.remove(name);
                self.has_typo = true;
            }
            Event::ToggleTypo => self.has_typo ^= true,
            Event::AddWildcards => (self.has_typo, self.has_wildcards) = (true, true),
            Event::TogglePause => self.is_paused ^= true,
            Event::Recreate { .. } | Event::RestoreVolumes => {
                (self.has_typo, self.is_paused) = (false, false);
                (self.has_old_volumes, self.saved) = (true, None);
                if let Event::Recreate { keeps_users: false } = event {
                    self.apply(Event::RemoveAll);
                }
            }
            Event::SaveSecrets => self.saved = Some(self.users.clone()),
            Event::RestoreSecrets => self.repeat_forgotten_rotations(),
            Event::Failover | Event::RestartOperator | Event::RestartWithoutOperator => {}
        }
        self.has_wildcards &= self.has_typo && !self.users.is_empty();
        let may_grant = self.may_grant();
        for user in self.users.values_mut() {
            match &mut user.granted {
                _ if may_grant => user.granted = Some(vec![user.prefix]),
                Some(granted) => granted.retain(|prefix| *prefix == user.prefix),
                None => {}
            }
        }
    }

    fn may_grant(&self) -> bool {
        !self.has_typo && !self.is_paused
    }

    fn rotate(&mut self, name: &str) -> &mut User {
        let user = self.users.get_mut(name).unwrap();
        user.number = self.counter;
        user
    }

    /// A restored operator cannot know that it has answered the later requests.
    fn repeat_forgotten_rotations(&mut self) {
        let saved = self.saved.take().unwrap();
        for (name, user) in &mut self.users {
            let old = saved.get(name).cloned().unwrap_or_default();
            let is_new = |now: Option<u32>, then| now.is_some() && now != then;
            if is_new(user.version, old.version) || is_new(user.annotation, old.annotation) {
                user.number = self.counter;
            }
        }
    }

    pub fn resource(&self) -> Value {
        let mut resource = super::world::resource();
        let annotations = &mut resource["metadata"]["annotations"];
        annotations["standby.dev/paused"] = json!(self.is_paused.to_string());
        let mut users = Vec::new();
        for (name, user) in &self.users {
            if let Some(value) = user.annotation {
                annotations[format!("rotate.standby.dev/{name}")] = json!(value.to_string());
            }
            let prefix = user.prefix.to_owned() + if self.has_wildcards { "*" } else { "" };
            users.push(
                json!({"name": name, "readWrite": [prefix], "certificateVersion": user.version}),
            );
        }
        if self.has_field {
            resource["spec"]["etcd"] = json!({"users": users});
        }
        if self.has_typo && !self.has_wildcards {
            let window =
                json!({"schedule": "0 3 * * 6", "durationMinutes": 60, "timeZone": "Europe/Berln"});
            resource["spec"]["maintenance"] = json!({"windows": [window]});
        }
        resource
    }

    /// The declarations that must have a certificate.
    pub fn in_effect(&self) -> Vec<Declaration> {
        let granted = self.users.iter().filter(|(_, user)| user.granted.is_some());
        let declaration = |(&user, &User { number, .. })| Declaration { user, number };
        granted.map(declaration).collect()
    }

    pub fn is_withdrawn(&self, declaration: Declaration) -> bool {
        let user = self.users.get(declaration.user);
        user.is_none_or(|user| user.number != declaration.number)
    }

    pub fn prefix_of(&self, declaration: Declaration) -> Option<&'static str> {
        let granted = self.users.get(declaration.user)?.granted.as_ref()?;
        (granted.first().copied()).filter(|_| !self.is_withdrawn(declaration))
    }

    pub fn access_of(&self, declaration: Declaration) -> Access {
        Access {
            prefixes: PREFIXES.map(|prefix| self.prefix_of(declaration) == Some(prefix)),
            metrics: !self.is_withdrawn(declaration),
        }
    }
}
