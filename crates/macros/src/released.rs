//! Expands the attribute `#[released_as]`.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::parse::{Parse, ParseStream};
use syn::{Attribute, Ident, ItemEnum, Path, Token, Type};

pub(crate) struct Arguments {
    module: Ident,
    recognise: Option<Path>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let module = input.parse()?;
        let comma = input.parse::<Option<Token![,]>>()?;
        let recognise = comma.map(|_| input.parse()).transpose()?;
        Ok(Self { module, recognise })
    }
}

pub(crate) fn expand(arguments: Arguments, mut internal: ItemEnum) -> syn::Result<TokenStream> {
    let (module, recognise) = (arguments.module, arguments.recognise.into_iter());
    let name = internal.ident.clone();
    let mut released = internal.clone();
    released.variants.clear();
    // They make the internal enum serialise as the released one.
    released.attrs.retain(|it| !it.path().is_ident("serde"));
    let (mut outward, mut inward) = (Vec::new(), Vec::new());
    for variant in &mut internal.variants {
        let ident = variant.ident.clone();
        let members = Vec::from_iter(variant.fields.members());
        let bindings = Vec::from_iter((0..members.len()).map(|at| format_ident!("field{at}")));
        let pattern = quote!(#name::#ident { #(#members: #bindings),* });
        if let Some(convert) = take::<Path>(&mut variant.attrs, "unreleased")? {
            outward.push(quote!(#pattern => #convert(#(#bindings),*)));
            continue;
        }
        let (mut copy, mut values) = (variant.clone(), Vec::new());
        let fields = variant.fields.iter_mut().zip(&mut copy.fields);
        for ((field, copy), binding) in fields.zip(&bindings) {
            let released_type = take::<Type>(&mut field.attrs, "released_as")?;
            values.push(match &released_type {
                None => quote!(#binding),
                Some(ty) if is_box(ty) => quote!(Box::new((*#binding).into())),
                Some(_) => quote!(#binding.into()),
            });
            copy.attrs.clone_from(&field.attrs);
            copy.ty = released_type.unwrap_or_else(|| field.ty.clone());
        }
        released.variants.push(copy);
        let value = quote!(Self::#ident { #(#members: #values),* });
        outward.push(quote!(#pattern => #value));
        inward.push(quote!(#module::#pattern => #value));
    }
    Ok(TokenStream::from(quote! {
        #internal

        pub(crate) mod #module {
            use super::*;
            #released
        }

        #[doc(hidden)]
        impl From<#name> for #module::#name {
            fn from(error: #name) -> Self {
                match error { #(#outward,)* }
            }
        }

        #[doc(hidden)]
        impl From<#module::#name> for #name {
            fn from(error: #module::#name) -> Self {
                #(if let Some(error) = #recognise(&error) {
                    return error;
                })*
                match error { #(#inward,)* }
            }
        }
    }))
}

/// Removes the attribute with this name, and returns its argument.
fn take<T: Parse>(attributes: &mut Vec<Attribute>, name: &str) -> syn::Result<Option<T>> {
    let at = attributes.iter().position(|it| it.path().is_ident(name));
    at.map(|at| attributes.remove(at).parse_args()).transpose()
}

fn is_box(ty: &Type) -> bool {
    matches!(ty, Type::Path(it) if it.path.segments.iter().any(|it| it.ident == "Box"))
}
