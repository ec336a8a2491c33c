//! Attributes that box the futures of async functions.
//!
//! Rust compiles an async function where it is awaited, together with everything that it awaits. Without boxes, the
//! command line and each test binary would compile the whole node again.
//!
//! The crates `async-recursion` and `async-trait` also box futures, but they give each reference a lifetime of its own and
//! relate these in a `where` clause. The compiler then proves again for each function that the whole node is `Send`. With
//! one lifetime and no such clause, it reuses that proof.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{
    Block, Error, FnArg, ImplItem, ImplItemFn, ItemImpl, Lifetime, Path, ReceiverKind, ReturnType, Signature, Type,
    TypePath,
    parse::Nothing,
    parse_macro_input, parse_quote,
    visit_mut::{self, VisitMut},
};

/// Makes an async function return a boxed future that is `Send`.
///
/// The future has the function's first lifetime parameter, which is added if there is none. Arguments that are references
/// get that lifetime. Any other argument that borrows must name it.
#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let mut function = parse_macro_input!(item as ImplItemFn);
    if function.sig.asyncness.is_none() {
        return Error::new_spanned(function.sig, "only an async function can be boxed").into_compile_error().into();
    }
    box_future(&mut function.sig, &mut function.block);
    quote!(#function).into()
}

/// Replaces `#[tonic::async_trait]` on the implementation of a gRPC service.
///
/// The trait prescribes the `where` clause. Each method's body therefore moves into a boxed inherent method, which the
/// trait's method calls.
#[proc_macro_attribute]
pub fn grpc_service(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let service = parse_macro_input!(item as ItemImpl);
    delegate_methods(service).unwrap_or_else(|error| error.into_compile_error().into())
}

fn delegate_methods(mut service: ItemImpl) -> syn::Result<TokenStream> {
    let Some((service_trait, _)) = service.trait_.clone() else {
        return Err(Error::new_spanned(service.self_ty, "expected the implementation of a trait"));
    };
    let mut bodies: Vec<ImplItemFn> = Vec::new();
    for item in &mut service.items {
        let ImplItem::Fn(method) = item else { continue };
        let Some(FnArg::Typed(request)) = method.sig.inputs.last() else {
            return Err(Error::new_spanned(&method.sig, "expected `&self` and a request"));
        };
        let name = &method.sig.ident;
        let body_name = format_ident!("handle_{name}");
        let mut body = method.clone();
        body.sig.ident = body_name.clone();
        if let ReturnType::Type(_, output) = &method.sig.output {
            // An async block has no declared type to which a stream in its result could be coerced.
            let block = &method.block;
            body.block = parse_quote!({ let reply: #output = #block; reply });
        }
        AssociatedTypes(&service_trait).visit_impl_item_fn_mut(&mut body);
        box_future(&mut body.sig, &mut body.block);
        bodies.push(body);

        let request_type = &request.ty;
        let future = future_type(&method.sig.output, &parse_quote!('future));
        *method = parse_quote! {
            fn #name<'service, 'future>(&'service self, request: #request_type) -> #future
            where
                'service: 'future,
                Self: 'future,
            {
                self.#body_name(request)
            }
        };
    }
    let handler = &service.self_ty;
    Ok(quote!(#service impl #handler { #(#bodies)* }).into())
}

fn box_future(signature: &mut Signature, body: &mut Block) {
    let named = signature.generics.lifetimes().next().map(|parameter| parameter.lifetime.clone());
    let mut lifetime: Lifetime = named.clone().unwrap_or_else(|| parse_quote!('future));
    let mut borrows = false;
    for place in signature.inputs.iter_mut().filter_map(lifetime_of_reference) {
        place.get_or_insert_with(|| lifetime.clone());
        borrows = true;
    }
    match named {
        Some(_) => {}
        None if borrows => signature.generics.params.insert(0, parse_quote!(#lifetime)),
        None => lifetime = parse_quote!('static),
    }
    let future = future_type(&signature.output, &lifetime);
    signature.asyncness = None;
    signature.output = parse_quote!(-> #future);
    *body = parse_quote!({ ::std::boxed::Box::pin(async move #body) });
}

/// The place for an argument's lifetime, if the argument is a reference.
fn lifetime_of_reference(argument: &mut FnArg) -> Option<&mut Option<Lifetime>> {
    let argument_type = match argument {
        FnArg::Typed(typed) => &mut *typed.ty,
        FnArg::Receiver(receiver) => match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime, _) => return Some(lifetime),
            ReceiverKind::Typed(_, receiver_type) => &mut **receiver_type,
            _ => return None,
        },
    };
    match argument_type {
        Type::Reference(reference) => Some(&mut reference.lifetime),
        _ => None,
    }
}

fn future_type(output: &ReturnType, lifetime: &Lifetime) -> Type {
    let output = match output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    parse_quote!(::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>)
}

/// Rewrites the type `Self::Name` as `<Self as Trait>::Name`, which an inherent method needs.
struct AssociatedTypes<'a>(&'a Path);

impl VisitMut for AssociatedTypes<'_> {
    fn visit_type_path_mut(&mut self, named: &mut TypePath) {
        visit_mut::visit_type_path_mut(self, named);
        let segments = &named.path.segments;
        if segments.len() == 2 && segments[0].ident == "Self" {
            let service_trait = self.0;
            let name = &segments[1];
            *named = parse_quote!(<Self as #service_trait>::#name);
        }
    }
}
