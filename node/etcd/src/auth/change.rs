//! Decides what a change of users or roles writes, or why it is refused.

use bytes::Bytes;
use prost::Message;

use super::ranges;
use super::store::{
    AuthStore, ENABLED_KEY, REVISION_KEY, ROLE_PREFIX, ROOT, TOKEN_KEY, USER_PREFIX,
};
use crate::error::{AuthError, EtcdError};
use crate::limits::AUTH_NAME_BYTES_MAX;
use crate::pb::authpb::{Permission, Role, User, UserAddOptions};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::commandpb::{AddUser, ManageRoot, SetPassword};
use crate::pb::etcdserverpb::AuthRoleRevokePermissionRequest;

/// Engine pairs to write; `None` removes the key.
pub(crate) type Pairs = Vec<(Bytes, Option<Bytes>)>;
type Planned = Result<Pairs, AuthError>;

impl AuthStore {
    /// The pairs that `change` writes. They are empty if it has no effect.
    pub fn plan(&self, change: &Change) -> Result<Pairs, EtcdError> {
        let mut pairs = match change {
            // As in etcd, enabling keeps the revision, so that a JWT can be issued in advance.
            Change::Enable(token_key) => return Ok(self.enable(token_key)?),
            Change::SetTokenKey(token_key) if self.enabled => return Ok(self.switch_on(token_key)),
            Change::SetTokenKey(_) => Ok(Pairs::new()),
            Change::Disable(_) => Ok(self.disable()),
            Change::ManageRoot(root) => Ok(self.manage_root(root)),
            Change::AddUser(user) => self.add_user(user),
            Change::DeleteUser(name) => self.delete_user(name),
            Change::SetPassword(password) => self.set_password(password),
            Change::GrantRole(grant) => self.grant_role(&grant.user, &grant.role),
            Change::RevokeRole(revoke) => self.revoke_role(&revoke.name, &revoke.role),
            Change::AddRole(name) => self.add_role(name),
            Change::DeleteRole(name) => self.delete_role(name),
            Change::GrantPermission(grant) => self.grant(&grant.name, grant.perm.as_ref()),
            Change::RevokePermission(revoke) => self.revoke(revoke),
        }?;
        if !pairs.is_empty() {
            let revision = self.revision.saturating_add(1).to_be_bytes();
            pairs.push(pair(REVISION_KEY, &revision));
        }
        Ok(pairs)
    }

    fn user(&self, name: &str) -> Result<User, AuthError> {
        let user = self.users.get(name).ok_or(AuthError::UserNotFound)?;
        Ok(user.record.clone())
    }

    fn role(&self, name: &str) -> Result<Role, AuthError> {
        let role = self.roles.get(name).ok_or(AuthError::RoleNotFound)?;
        Ok(Role::clone(role))
    }

    fn enable(&self, token_key: &[u8]) -> Planned {
        let root = self.users.get(ROOT).ok_or(AuthError::RootUserMissing)?;
        if !root.is_root {
            return Err(AuthError::RootRoleMissing);
        }
        Ok(self.switch_on(token_key))
    }

    fn switch_on(&self, token_key: &[u8]) -> Pairs {
        let flag = (!self.enabled).then(|| pair(ENABLED_KEY, &[1]));
        let key = self
            .token_key
            .is_empty()
            .then(|| pair(TOKEN_KEY, token_key));
        flag.into_iter().chain(key).collect()
    }

    fn disable(&self) -> Pairs {
        if !self.enabled {
            return Pairs::new();
        }
        vec![pair(ENABLED_KEY, &[0]), removal(TOKEN_KEY, "")]
    }

    fn manage_root(&self, root: &ManageRoot) -> Pairs {
        let before = self.user(ROOT).unwrap_or_default();
        let mut user = User {
            name: ROOT.into(),
            password: root.password_hash.clone(),
            roles: before.roles.clone(),
            options: Some(UserAddOptions::default()),
        };
        add_role_to(&mut user, ROOT);
        let mut pairs = self.switch_on(&root.token_key);
        if user != before {
            pairs.push(user_pair(ROOT, &user));
        }
        pairs
    }

    fn add_user(&self, add: &AddUser) -> Planned {
        check_name(&add.name, AuthError::UserEmpty)?;
        if self.users.contains_key(&add.name) {
            return Err(AuthError::UserExists);
        }
        let user = User {
            name: add.name.clone().into(),
            password: add.password_hash.clone(),
            roles: Vec::new(),
            options: Some(UserAddOptions {
                no_password: add.no_password,
            }),
        };
        Ok(vec![user_pair(&add.name, &user)])
    }

    fn delete_user(&self, name: &str) -> Planned {
        if self.enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.user(name)?;
        Ok(vec![removal(USER_PREFIX, name)])
    }

    fn set_password(&self, set: &SetPassword) -> Planned {
        let mut user = self.user(&set.name)?;
        if !user.options.is_some_and(|options| options.no_password) {
            user.password = set.password_hash.clone();
        }
        Ok(vec![user_pair(&set.name, &user)])
    }

    fn grant_role(&self, name: &str, role: &str) -> Planned {
        let mut user = self.user(name)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(AuthError::RoleNotFound);
        }
        let is_new = add_role_to(&mut user, role);
        Ok(is_new.then(|| user_pair(name, &user)).into_iter().collect())
    }

    fn revoke_role(&self, name: &str, role: &str) -> Planned {
        if self.enabled && name == ROOT && role == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let mut user = self.user(name)?;
        let at = user.roles.iter().position(|held| held == role);
        user.roles.remove(at.ok_or(AuthError::RoleNotGranted)?);
        Ok(vec![user_pair(name, &user)])
    }

    fn add_role(&self, name: &str) -> Planned {
        check_name(name, AuthError::RoleEmpty)?;
        if self.roles.contains_key(name) {
            return Err(AuthError::RoleExists);
        }
        let role = Role {
            name: name.to_owned().into(),
            key_permission: Vec::new(),
        };
        Ok(vec![role_pair(name, &role)])
    }

    fn delete_role(&self, name: &str) -> Planned {
        if self.enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.role(name)?;
        let mut pairs = Pairs::new();
        for (holder, _) in self.users.iter().filter(|(_, user)| user.has_role(name)) {
            pairs.extend(self.revoke_role(holder, name)?);
        }
        pairs.push(removal(ROLE_PREFIX, name));
        Ok(pairs)
    }

    fn grant(&self, name: &str, permission: Option<&Permission>) -> Planned {
        let new = permission.ok_or(AuthError::PermissionNotGiven)?;
        if !ranges::is_valid(&new.key, &new.range_end) {
            return Err(AuthError::InvalidManagement);
        }
        let mut role = self.role(name)?;
        let granted = &mut role.key_permission;
        // etcd replaces only the first permission with this key, and so can keep a wider one.
        let same = |permission: &Permission| {
            permission.key == new.key && permission.range_end == new.range_end
        };
        let at = granted.iter().position(same);
        let at =
            at.unwrap_or_else(|| granted.partition_point(|permission| permission.key <= new.key));
        granted.retain(|permission| !same(permission));
        granted.insert(at, new.clone());
        Ok(vec![role_pair(name, &role)])
    }

    fn revoke(&self, revoke: &AuthRoleRevokePermissionRequest) -> Planned {
        let mut role = self.role(&revoke.role)?;
        let before = role.key_permission.len();
        role.key_permission.retain(|permission| {
            permission.key != revoke.key || permission.range_end != revoke.range_end
        });
        if role.key_permission.len() == before {
            return Err(AuthError::PermissionNotGranted);
        }
        Ok(vec![role_pair(&revoke.role, &role)])
    }
}

fn check_name(name: &str, if_empty: AuthError) -> Result<(), AuthError> {
    match name.len() {
        0 => Err(if_empty),
        1..=AUTH_NAME_BYTES_MAX => Ok(()),
        _ => Err(AuthError::NameTooLong),
    }
}

/// Returns whether the user did not have the role yet. etcd needs the roles sorted.
fn add_role_to(user: &mut User, role: &str) -> bool {
    let found = user.roles.binary_search_by(|held| held.as_str().cmp(role));
    if let Err(at) = found {
        user.roles.insert(at, role.to_owned());
    }
    found.is_err()
}

fn key(prefix: &[u8], name: &str) -> Bytes {
    [prefix, name.as_bytes()].concat().into()
}

fn pair(key: &'static [u8], value: &[u8]) -> (Bytes, Option<Bytes>) {
    (key.into(), Some(Bytes::copy_from_slice(value)))
}

fn removal(prefix: &[u8], name: &str) -> (Bytes, Option<Bytes>) {
    (key(prefix, name), None)
}

fn user_pair(name: &str, user: &User) -> (Bytes, Option<Bytes>) {
    (key(USER_PREFIX, name), Some(user.encode_to_vec().into()))
}

fn role_pair(name: &str, role: &Role) -> (Bytes, Option<Bytes>) {
    (key(ROLE_PREFIX, name), Some(role.encode_to_vec().into()))
}
