// SPDX-License-Identifier: Apache-2.0
//! The structs of `nomad/plugin.h` and `nomad/schema.h` in ABI 1.1, for the macros of this crate.
//!
//! Later versions only append members. Structs that the host allocates end here after the last
//! member that this crate uses.
use crate::{Error, Plugin, Result, Settings};
use std::ffi::{CStr, CString};
use std::mem::size_of;
use std::os::raw::{c_char, c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// `nomad_strings`
#[repr(C)]
pub(crate) struct Strings {
    count: u32,
    values: *const *const c_char,
}

/// `struct nomad_host`
#[repr(C)]
struct Host {
    size: u32,
    abi_minor: u32,
    fail: unsafe extern "C" fn(*const Instance, c_int, *const c_char, ...) -> c_int,
}

/// `struct nomad_instance`
#[repr(C)]
pub(crate) struct Instance {
    size: u32,
    reference_type: u32,
    host: *const Host,
    config: *const Slot,
    /// Holds the pointer of a `Box` with the plugin.
    state: *mut *mut c_void,
}

/// Room for one setting of any type. The host decodes the settings into an array of slots.
pub type Slot = [u64; 2];

/// `struct nomad_field`
#[repr(C)]
pub struct Field {
    size: u32,
    offset: u32,
    name: *const u8,
    sub: *const Schema,
    kind: u16,
    flags: u16,
    api: *const u8,
    default: *const u8,
    doc: *const u8,
}

impl Field {
    /// Describes a setting. All texts end with a zero byte. Without a default, it is required.
    pub const fn new<T: crate::Setting>(
        slot: usize,
        name: &'static str,
        default: &'static str,
        doc: &'static str,
    ) -> Self {
        const REQUIRED: u16 = 1;
        let (flags, default) = match default.len() {
            1 => (T::FLAGS | REQUIRED, std::ptr::null()),
            _ => (T::FLAGS, default.as_ptr()),
        };
        Self {
            size: size_of::<Self>() as u32,
            offset: (slot * size_of::<Slot>()) as u32,
            name: name.as_ptr(),
            sub: std::ptr::null(),
            kind: T::KIND,
            flags,
            api: std::ptr::null(),
            default,
            // A documentation comment begins with a space.
            doc: doc
                .as_ptr()
                .wrapping_add((doc.as_bytes()[0] == b' ') as usize),
        }
    }
}

/// `struct nomad_schema`
#[repr(C)]
pub struct Schema {
    size: u32,
    object_size: u32,
    field_size: u32,
    count: u32,
    name: *const u8,
    fields: *const Field,
}

impl Schema {
    pub const fn new(fields: &'static [Field]) -> Self {
        Self {
            size: size_of::<Self>() as u32,
            object_size: (fields.len() * size_of::<Slot>()) as u32,
            field_size: size_of::<Field>() as u32,
            count: fields.len() as u32,
            name: b"settings\0".as_ptr(),
            fields: fields.as_ptr(),
        }
    }
}

/// `struct nomad_plugin`
#[repr(C)]
pub struct Descriptor<Operations: 'static> {
    size: u32,
    abi: [u16; 2],
    kind: u32,
    name: *const u8,
    version: *const u8,
    operations: &'static Operations,
    config: Option<&'static Schema>,
    state_size: u32,
    init: unsafe extern "C" fn(&Instance) -> c_int,
    fini: unsafe extern "C" fn(&Instance),
    become_guest: *const c_void,
}

// SAFETY: all pointers of a descriptor refer to constants.
unsafe impl<Operations> Sync for Descriptor<Operations> {}

impl<Operations> Descriptor<Operations> {
    pub const fn new<P: Plugin>(
        kind: u32,
        name: &'static str,
        version: &'static str,
        operations: &'static Operations,
    ) -> Self {
        Self {
            size: size_of::<Self>() as u32,
            abi: [1, 1],
            kind,
            name: name.as_ptr(),
            version: version.as_ptr(),
            operations,
            config: P::Settings::SCHEMA,
            state_size: size_of::<*mut P>() as u32,
            init: plugin_init::<P>,
            fini: plugin_fini::<P>,
            become_guest: std::ptr::null(),
        }
    }
}

/// Copies a text of the host. NULL counts as an empty text.
pub(crate) unsafe fn text_from_c(text: *const c_char) -> String {
    unsafe {
        if text.is_null() {
            return String::new();
        }
        CStr::from_ptr(text).to_string_lossy().into_owned()
    }
}

pub(crate) fn text_to_c(text: &str) -> CString {
    CString::new(text.replace('\0', "\u{fffd}")).unwrap_or_default()
}

impl Strings {
    pub(crate) unsafe fn to_vec(&self) -> Vec<String> {
        unsafe {
            (0..self.count as usize)
                .map(|i| text_from_c(*self.values.add(i)))
                .collect()
        }
    }
}

impl Instance {
    /// Returns the plugin that `plugin_init::<P>` has created.
    pub(crate) unsafe fn plugin<P>(&self) -> &P {
        unsafe { &*(*self.state).cast() }
    }

    /// Runs a call, and reports its error to the host. A panic must not unwind into C.
    pub(crate) unsafe fn run(&self, call: impl FnOnce() -> Result<()>) -> c_int {
        unsafe {
            let error = match catch_unwind(AssertUnwindSafe(call)) {
                Ok(Ok(())) => return 0,
                Ok(Err(error)) => error,
                Err(_) => Error::Other("the plugin has panicked".into()),
            };
            let (errno, reason) = match error {
                Error::NotFound(reason) => (2, reason),   // ENOENT
                Error::Other(reason) => (5, reason),      // EIO
                Error::Temporary(reason) => (11, reason), // EAGAIN
                Error::Denied(reason) => (13, reason),    // EACCES
            };
            let reason = text_to_c(&reason);
            ((*self.host).fail)(self, -errno, b"%s\0".as_ptr().cast(), reason.as_ptr())
        }
    }
}

unsafe extern "C" fn plugin_init<P: Plugin>(instance: &Instance) -> c_int {
    unsafe {
        instance.run(|| {
            let plugin = P::new(P::Settings::read(instance.config))?;
            *instance.state = Box::into_raw(Box::new(plugin)).cast();
            Ok(())
        })
    }
}

unsafe extern "C" fn plugin_fini<P: Plugin>(instance: &Instance) {
    unsafe {
        let plugin = instance.state.replace(std::ptr::null_mut()).cast::<P>();
        if !plugin.is_null() {
            let _ = catch_unwind(AssertUnwindSafe(|| drop(Box::from_raw(plugin))));
        }
    }
}
