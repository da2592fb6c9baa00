// SPDX-License-Identifier: Apache-2.0
//! The block `plugin "NAME" { config { } }` as a struct, which the host checks and decodes.
use crate::abi::{Schema, Slot, Strings, text_from_c};

/// A text that the host never prints or logs.
pub struct Secret(pub String);

/// A type that a setting can have.
///
/// # Safety
/// `KIND` must be the `enum nomad_kind` of the value that `read` expects.
pub unsafe trait Setting {
    #[doc(hidden)]
    const KIND: u16;
    #[doc(hidden)]
    const FLAGS: u16;
    #[doc(hidden)]
    unsafe fn read(slot: *const Slot) -> Self;
}

macro_rules! setting_type {
    ($type:ty, kind $kind:literal, flags $flags:literal, |$slot:ident| $read:expr) => {
        unsafe impl Setting for $type {
            const KIND: u16 = $kind;
            const FLAGS: u16 = $flags;
            unsafe fn read($slot: *const Slot) -> Self {
                unsafe { $read }
            }
        }
    };
}
setting_type!(bool, kind 1, flags 0, |slot| *slot.cast());
setting_type!(i64, kind 2, flags 0, |slot| *slot.cast());
setting_type!(String, kind 6, flags 0, |slot| text_from_c(*slot.cast()));
setting_type!(Secret, kind 6, flags 4, |slot| Secret(String::read(slot)));
setting_type!(Vec<String>, kind 7, flags 0, |slot| (*slot.cast::<Strings>()).to_vec());

/// The settings of a plugin.
///
/// # Safety
/// `SCHEMA` must describe the slots that `read` expects. Use [`settings!`](crate::settings!).
pub unsafe trait Settings {
    #[doc(hidden)]
    const SCHEMA: Option<&'static Schema>;
    #[doc(hidden)]
    unsafe fn read(slots: *const Slot) -> Self;
}

unsafe impl Settings for () {
    const SCHEMA: Option<&'static Schema> = None;
    unsafe fn read(_slots: *const Slot) {}
}

/// Defines a struct of settings. A member is required unless it has a default, which is HCL text:
/// `retries: i64 = "3"`. `nomad plugin inspect` prints the documentation comments.
#[macro_export]
macro_rules! settings {
    ($visibility:vis struct $name:ident {
        $($(#[doc = $doc:literal])* $member:ident: $type:ty $(= $default:literal)?),+ $(,)?
    }) => {
        $visibility struct $name {
            $($(#[doc = $doc])* pub $member: $type,)+
        }
        const _: () = {
            #[allow(non_camel_case_types)]
            enum SlotIndex { $($member,)+ }

            unsafe impl $crate::Settings for $name {
                const SCHEMA: Option<&'static $crate::abi::Schema> =
                    Some(&$crate::abi::Schema::new(&[$($crate::abi::Field::new::<$type>(
                        SlotIndex::$member as usize,
                        concat!(stringify!($member), "\0"),
                        concat!($($default,)? "\0"),
                        concat!($($doc,)* "\0"),
                    ),)+]));

                unsafe fn read(slots: *const $crate::abi::Slot) -> Self {
                    Self {
                        $($member: $crate::Setting::read(slots.add(SlotIndex::$member as usize)),)+
                    }
                }
            }
        };
    };
}
