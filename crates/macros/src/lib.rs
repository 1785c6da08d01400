//! The attribute that boxes a function's future.

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::visit_mut::VisitMut;
use syn::{
    FnArg, ItemFn, Lifetime, Pat, ReceiverKind, ReturnType, TypeReference, parse_macro_input,
    parse_quote,
};

/// Makes an `async fn` return a boxed future, so that its body is compiled once, in its own crate. Otherwise every crate
/// that awaits it compiles it again, with all that it awaits in turn. For functions off the produce and fetch paths.
///
/// All borrowed arguments get one lifetime. The crates `async-recursion` and `async-trait` relate several with a `where`
/// clause, and under each such clause rustc proves again that every type in a node is `Send`, which takes about a second.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut function = parse_macro_input!(item as ItemFn);
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() || !signature.generics.params.is_empty() {
        let message = "#[boxed] needs an async function without generic parameters";
        return syn::Error::new_spanned(signature, message)
            .into_compile_error()
            .into();
    }
    signature.generics = parse_quote!(<'call>);
    let mut names = Vec::new();
    for input in &mut signature.inputs {
        match input {
            FnArg::Receiver(receiver) => {
                match &mut receiver.kind {
                    ReceiverKind::Reference(_, lifetime, _) => {
                        *lifetime = Some(parse_quote!('call))
                    }
                    ReceiverKind::Typed(_, of_self) => CallLifetime.visit_type_mut(of_self),
                    _ => {}
                }
                names.push(receiver.self_token.to_token_stream());
            }
            FnArg::Typed(argument) => {
                CallLifetime.visit_type_mut(&mut argument.ty);
                if let Pat::Ident(name) = &*argument.pat {
                    names.push(name.ident.to_token_stream());
                }
            }
        }
    }
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    signature.output = parse_quote! {
        -> ::core::pin::Pin<Box<dyn ::core::future::Future<Output = #output> + Send + 'call>>
    };
    function
        .attrs
        .push(parse_quote!(#[allow(clippy::type_complexity)]));
    let statements = &function.block.stmts;
    // As in an `async fn`, the future owns even the arguments that it does not use, such as a permit.
    function.block = parse_quote!({
        Box::pin(async move {
            #(let _ = &#names;)*
            #(#statements)*
        })
    });
    function.into_token_stream().into()
}

/// Names the elided lifetimes of a type, except those behind a reference, which outlive it anyway.
struct CallLifetime;

impl VisitMut for CallLifetime {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('call));
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
        }
    }
}
