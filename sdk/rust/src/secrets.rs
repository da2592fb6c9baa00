// SPDX-License-Identifier: Apache-2.0
//! Secret stores that can be read. `nomad/secrets.h` has the rules.
use crate::abi::{Instance, text_from_c};
use crate::{Error, Plugin, Result};
use std::collections::BTreeMap;
use std::os::raw::{c_char, c_int, c_void};

/// A request for one secret.
#[derive(Debug, Default)]
pub struct Request {
    /// The author of the job chooses this text. Check it before you use it.
    pub path: String,
    /// Empty for the newest version.
    pub version: String,
    /// The namespace of the job. Like the next members, it is empty if the agent itself asks.
    pub namespace: String,
    pub job_id: String,
    pub alloc_id: String,
    pub task: String,
}

/// The members of a secret, by their names.
pub type Members = BTreeMap<String, String>;

pub trait Store: Plugin {
    fn read(&self, request: &Request) -> Result<Members>;
}

/// `struct nomad_secrets_session`
#[repr(C)]
struct RawSession {
    size: u32,
    cluster: *const c_char,
    store_namespace: *const c_char,
    credential: *const c_void,
    alloc_id: *const c_char,
    task: *const c_char,
    job_id: *const c_char,
    job_namespace: *const c_char,
}

/// `struct nomad_secrets_question`
#[repr(C)]
struct RawQuestion {
    size: u32,
    verb: u32,
    session: *const RawSession,
    path: *const c_char,
    parameters: [usize; 3],
    version: *const c_char,
}

/// `struct nomad_secrets_answer`
#[repr(C)]
struct RawAnswer {
    size: u32,
    reference: *mut c_void,
    value: unsafe extern "C" fn(*mut c_void, *const u8, usize),
}

#[doc(hidden)]
pub const KIND: u32 = 4;
const VERB_READ: u32 = 1;

/// `struct nomad_secrets`
#[doc(hidden)]
#[repr(C)]
pub struct Operations {
    size: u32,
    login: *const c_void,
    ask: unsafe extern "C" fn(&Instance, &RawQuestion, &RawAnswer) -> c_int,
    renew_revoke_fingerprint: [*const c_void; 3],
}

impl Operations {
    pub const fn new<P: Store>() -> Self {
        Self {
            size: std::mem::size_of::<Self>() as u32,
            login: std::ptr::null(),
            ask: store_ask::<P>,
            renew_revoke_fingerprint: [std::ptr::null(); 3],
        }
    }
}

fn json_quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\0'..='\x1f' => quoted += &format!("\\u{:04x}", character as u32),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

unsafe extern "C" fn store_ask<P: Store>(
    instance: &Instance,
    raw: &RawQuestion,
    out: &RawAnswer,
) -> c_int {
    unsafe {
        instance.run(|| {
            if raw.verb != VERB_READ {
                return Err(Error::Denied("this store can only read secrets".into()));
            }
            let session = &*raw.session;
            let members = instance.plugin::<P>().read(&Request {
                path: text_from_c(raw.path),
                version: text_from_c(raw.version),
                namespace: text_from_c(session.job_namespace),
                job_id: text_from_c(session.job_id),
                alloc_id: text_from_c(session.alloc_id),
                task: text_from_c(session.task),
            })?;
            let pairs: Vec<_> = members
                .iter()
                .map(|(name, value)| json_quote(name) + ":" + &json_quote(value))
                .collect();
            let json = format!("{{{}}}", pairs.join(","));
            (out.value)(out.reference, json.as_ptr(), json.len());
            Ok(())
        })
    }
}
