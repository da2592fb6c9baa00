// SPDX-License-Identifier: Apache-2.0
//! Plugins for nomad in Rust: admission policies and secret stores.
//!
//! Implement [`Plugin`] and the trait of a kind for one type, and export this type with
//! [`plugin!`]. The folders `template-*` of this crate are examples.
#[doc(hidden)]
pub mod abi;
pub mod policy;
pub mod secrets;
mod settings;

pub use settings::{Secret, Setting, Settings};

/// The reason why a call has failed: one sentence for the author of the job or the configuration.
#[derive(Debug)]
pub enum Error {
    NotFound(String),
    Denied(String),
    /// The same call can succeed later.
    Temporary(String),
    Other(String),
}

pub type Result<T> = std::result::Result<T, Error>;

/// A configured plugin. The host calls it from several threads at once. Calls can block.
pub trait Plugin: Send + Sync + Sized {
    /// A struct that [`settings!`] defines, or `()`.
    type Settings: Settings;

    fn new(settings: Self::Settings) -> Result<Self>;
}

/// Exports a type as the plugin of this crate, with the crate's version:
/// `plugin!(policy, "freeze", Freeze)`. Facts can follow: `"environment" = "MY_TOKEN"`.
#[macro_export]
macro_rules! plugin {
    (policy, $($rest:tt)*) => { $crate::plugin!(@define policy, "POLICY", $($rest)*); };
    (secrets, $($rest:tt)*) => { $crate::plugin!(@define secrets, "SECRETS", $($rest)*); };
    (@define $kind:ident, $label:literal, $name:literal, $plugin:ty
     $(, $key:literal = $value:literal)*) => {
        #[unsafe(export_name = "nomad_plugin")]
        pub static NOMAD_PLUGIN: $crate::abi::Descriptor<$crate::$kind::Operations> =
            $crate::abi::Descriptor::new::<$plugin>(
                $crate::$kind::KIND,
                concat!($name, "\0"),
                // The note and the facts follow the version, so that the linker keeps them.
                concat!(
                    env!("CARGO_PKG_VERSION"), "\0",
                    "\x01nomad-plugin\x02",
                    "1.1 ", $label, " ", $name, " ", env!("CARGO_PKG_VERSION"), "\x03",
                    $("\x01nomad-fact\x02", $key, "=", $value, "\x03",)*
                ),
                &$crate::$kind::Operations::new::<$plugin>(),
            );
    };
}
