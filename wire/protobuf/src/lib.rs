//! Declares `prost` messages in the syntax of a `.proto` file. Compiling real `.proto` files with
//! `prost-build` and `protox` would add about 40 CPU seconds to a clean build.
#![no_std]
#![forbid(unsafe_code)]

/// Declares protobuf messages and enums. The calling crate must depend on `prost`.
///
/// ```text
/// pub message Listing {
///     required string path = 1;
///     optional enum<Order> order = 2 [default = "ByName"];
///     repeated uint64 ids = 3 [packed = false];
/// }
/// ```
///
/// The differences from proto2 are:
///
/// * Types take Rust attributes and a visibility, which also applies to their fields.
/// * A field of an enum type is written `enum<Name>`, and holds an `i32`.
/// * `bytes` is held as `Bytes`. `Vec<u8>` has the same encoding, as does `Box<Name>` for `Name`.
/// * An `implicit` field is omitted when it is zero or empty, as in proto3.
/// * Options go to `prost`, which packs repeated numbers unless told otherwise.
#[macro_export]
macro_rules! protobuf {
    ($($(#[$attr:meta])* $vis:vis $keyword:ident $name:ident { $($body:tt)* })*) => {
        $($crate::protobuf!(@$keyword [$(#[$attr])* $vis $name] {} $($body)*);)*
    };

    (@enum [$(#[$attr:meta])* $vis:vis $name:ident] {}
        $($(#[$doc:meta])* $variant:ident = $number:tt;)*
    ) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug, ::prost::Enumeration)]
        #[repr(i32)]
        $(#[$attr])*
        $vis enum $name { $($(#[$doc])* $variant = $number,)* }
    };

    // An attribute cannot call a macro, so each field in turn passes through `@type` and `@label`
    // and is appended to `$done`. The struct is emitted when no field is left.
    (@message $head:tt $done:tt
        $(#[$doc:meta])* $label:ident $type:ident $(<$inner:ident>)? $field:ident = $tag:tt
        $([$($option:tt)*])?; $($rest:tt)*
    ) => {
        $crate::protobuf!(@type [$type $(<$inner>)?] $label [
            $head $done [$(#[$doc])* #[prost(tag = $tag, $($($option)*)?)] $field] $($rest)*
        ]);
    };
    (@message [$(#[$attr:meta])* $vis:vis $name:ident]
        { $($(#[$field_attr:meta])* $field:ident: $rust:ty,)* }
    ) => {
        #[derive(Clone, PartialEq, Eq, ::prost::Message)]
        $(#[$attr])*
        $vis struct $name { $($(#[$field_attr])* $vis $field: $rust,)* }
    };

    (@type [bool] $($next:tt)*) => { $crate::protobuf!(@label [bool] [bool] $($next)*); };
    (@type [int32] $($next:tt)*) => { $crate::protobuf!(@label [int32] [i32] $($next)*); };
    (@type [int64] $($next:tt)*) => { $crate::protobuf!(@label [int64] [i64] $($next)*); };
    (@type [uint32] $($next:tt)*) => { $crate::protobuf!(@label [uint32] [u32] $($next)*); };
    (@type [uint64] $($next:tt)*) => { $crate::protobuf!(@label [uint64] [u64] $($next)*); };
    (@type [sint32] $($next:tt)*) => { $crate::protobuf!(@label [sint32] [i32] $($next)*); };
    (@type [sint64] $($next:tt)*) => { $crate::protobuf!(@label [sint64] [i64] $($next)*); };
    (@type [fixed32] $($next:tt)*) => { $crate::protobuf!(@label [fixed32] [u32] $($next)*); };
    (@type [fixed64] $($next:tt)*) => { $crate::protobuf!(@label [fixed64] [u64] $($next)*); };
    (@type [sfixed32] $($next:tt)*) => { $crate::protobuf!(@label [sfixed32] [i32] $($next)*); };
    (@type [sfixed64] $($next:tt)*) => { $crate::protobuf!(@label [sfixed64] [i64] $($next)*); };
    (@type [string] $($next:tt)*) => { $crate::protobuf!(@label [string] [String] $($next)*); };
    (@type [Vec<u8>] $($next:tt)*) => { $crate::protobuf!(@label [bytes] [Vec<u8>] $($next)*); };
    (@type [bytes] $($next:tt)*) => {
        $crate::protobuf!(@label [bytes = "bytes"] [::prost::bytes::Bytes] $($next)*);
    };
    (@type [enum<$name:ident>] $($next:tt)*) => {
        $crate::protobuf!(@label [enumeration($name)] [i32] $($next)*);
    };
    (@type [$message:ty] $($next:tt)*) => {
        $crate::protobuf!(@label [message] [$message] $($next)*);
    };

    (@label [$wire:meta] [$rust:ty] implicit $state:tt) => {
        $crate::protobuf!(@append #[prost($wire)] $rust, $state);
    };
    (@label [$wire:meta] [$rust:ty] required $state:tt) => {
        $crate::protobuf!(@append #[prost($wire, required)] $rust, $state);
    };
    (@label [$wire:meta] [$rust:ty] optional $state:tt) => {
        $crate::protobuf!(@append #[prost($wire, optional)] Option<$rust>, $state);
    };
    (@label [$wire:meta] [$rust:ty] repeated $state:tt) => {
        $crate::protobuf!(@append #[prost($wire, repeated)] Vec<$rust>, $state);
    };

    (@append #[$attr:meta] $rust:ty, [$head:tt { $($done:tt)* } [$($field:tt)*] $($rest:tt)*]) => {
        $crate::protobuf!(@message $head { $($done)* #[$attr] $($field)*: $rust, } $($rest)*);
    };
}
