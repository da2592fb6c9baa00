// SPDX-License-Identifier: Apache-2.0
//! Admission policies, which allow, deny or modify a change. `nomad/policy.h` has the rules.
use crate::abi::{Instance, Strings, text_from_c, text_to_c};
use crate::{Plugin, Result};
use std::os::raw::{c_char, c_int, c_void};

/// The change that the plugin must allow or deny.
#[derive(Debug, Default)]
pub struct Request {
    /// "job.register", "node.drain" and others.
    pub operation: String,
    pub region: String,
    pub namespace: String,
    /// The object of the change, as JSON of the API.
    pub object: String,
    /// The object before the change, or "null".
    pub before: String,
    pub token_name: String,
    pub token_accessor: String,
    pub token_type: String,
    /// The names of the token's policies.
    pub policies: Vec<String>,
    pub roles: Vec<String>,
    /// The address of the caller.
    pub remote: String,
    /// True for `nomad job plan`, which changes nothing.
    pub dry_run: bool,
}

/// The decision. The default value allows the change.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The reasons why the change is denied.
    pub denials: Vec<String>,
    pub warnings: Vec<String>,
    /// JSON merge patches that modify the object.
    pub patches: Vec<String>,
}

pub trait Policy: Plugin {
    /// Decides about one change, of any operation.
    fn decide(&self, request: &Request) -> Result<Verdict>;
}

/// `struct nomad_policy_request`
#[repr(C)]
struct RawRequest {
    size: u32,
    operation: *const c_char,
    region: *const c_char,
    namespace: *const c_char,
    object: *const c_char,
    before: *const c_char,
    token_name: *const c_char,
    token_accessor: *const c_char,
    token_type: *const c_char,
    policies: Strings,
    roles: Strings,
    remote: *const c_char,
    dry_run: bool,
}

/// `struct nomad_policy_verdict`
#[repr(C)]
struct RawVerdict {
    size: u32,
    reference: *mut c_void,
    deny: unsafe extern "C" fn(*mut c_void, *const c_char),
    warn: unsafe extern "C" fn(*mut c_void, *const c_char),
    patch: unsafe extern "C" fn(*mut c_void, *const c_char),
}

#[doc(hidden)]
pub const KIND: u32 = 9;

/// `struct nomad_policy`
#[doc(hidden)]
#[repr(C)]
pub struct Operations {
    size: u32,
    only_operations: *const *const c_char,
    decide: unsafe extern "C" fn(&Instance, &RawRequest, &RawVerdict) -> c_int,
}

impl Operations {
    pub const fn new<P: Policy>() -> Self {
        Self {
            size: std::mem::size_of::<Self>() as u32,
            only_operations: std::ptr::null(),
            decide: policy_decide::<P>,
        }
    }
}

unsafe extern "C" fn policy_decide<P: Policy>(
    instance: &Instance,
    raw: &RawRequest,
    out: &RawVerdict,
) -> c_int {
    unsafe {
        instance.run(|| {
            let verdict = instance.plugin::<P>().decide(&Request {
                operation: text_from_c(raw.operation),
                region: text_from_c(raw.region),
                namespace: text_from_c(raw.namespace),
                object: text_from_c(raw.object),
                before: text_from_c(raw.before),
                token_name: text_from_c(raw.token_name),
                token_accessor: text_from_c(raw.token_accessor),
                token_type: text_from_c(raw.token_type),
                policies: raw.policies.to_vec(),
                roles: raw.roles.to_vec(),
                remote: text_from_c(raw.remote),
                dry_run: raw.dry_run,
            })?;
            for (report, texts) in [
                (out.deny, verdict.denials),
                (out.warn, verdict.warnings),
                (out.patch, verdict.patches),
            ] {
                for text in texts {
                    report(out.reference, text_to_c(&text).as_ptr());
                }
            }
            Ok(())
        })
    }
}
