//! A macro that implements gRPC service traits in a form that compiles quickly.

/// Implements the trait of a gRPC service with the inherent `async fn`s of the same names.
///
/// Use this macro in place of `#[tonic::async_trait]`. That attribute gives each method a `where` clause of its own,
/// and rustc then proves for each method again that the service and its futures are `Send`. Here a function without
/// such a clause boxes the future, so all methods share the proofs. A call allocates one box in both forms.
///
/// ```text
/// type PullStream = ReceiverStream<Result<ImagePullNews, Status>>;
///
/// grpc_service! {
///     impl Images for ImagesApi {
///         type PullStream;
///         fn list(ImageListRequest) -> ImageListSummary;
///         fn pull(ImagePullRequest) -> PullStream;
///     }
/// }
///
/// impl ImagesApi {
///     async fn list(&self, request: Request<ImageListRequest>) -> Result<Response<ImageListSummary>, Status> { … }
///     async fn pull(&self, request: Request<ImagePullRequest>) -> Result<Response<PullStream>, Status> { … }
/// }
/// ```
///
/// - `type PullStream;` sets the trait's type to the module's type of the same name.
/// - `fn list(…) -> … = list_images;` names another inherent function, for a type that already has a `list`.
/// - A generic type has one parameter with one bound, in square brackets: `impl[R: Replicator] Lease for Api<R>`.
///
/// Keep the inherent functions private. Other modules then call the trait, and compile no copy of the future.
#[macro_export]
macro_rules! grpc_service {
    (impl[$parameter:ident: $bound:path] $($rest:tt)*) => {
        $crate::grpc_service!(@service [$parameter: $bound] $($rest)*);
    };
    (impl $($rest:tt)*) => {
        $crate::grpc_service!(@service [] $($rest)*);
    };
    (@service $generics:tt $($name:ident)::+ for $service:ty {
        $(type $stream:ident;)*
        $(fn $method:ident($request:ty) -> $response:ty $(= $body:ident)?;)*
    }) => {
        $crate::grpc_service!(@impl $generics $($name)::+ for $service {
            $(type $stream = $stream;)*
            $($crate::grpc_service!(@method $generics $service, $method($request) -> $response, $($body)? $method);)*
        });
    };
    (@impl [$($generics:tt)*] $($name:ident)::+ for $service:ty { $($items:tt)* }) => {
        impl<$($generics)*> $($name)::+ for $service { $($items)* }
    };
    (@method [$($generics:tt)*] $service:ty, $method:ident($request:ty) -> $response:ty,
        $body:ident $($default:ident)?
    ) => {
        // `async_trait` has given the trait's method this signature.
        fn $method<'service, 'call>(
            &'service self,
            request: ::tonic::Request<$request>,
        ) -> $crate::grpc::Call<'call, $response>
        where
            'service: 'call,
            Self: 'call,
        {
            fn boxed<$($generics)*>(
                service: &$service,
                request: ::tonic::Request<$request>,
            ) -> $crate::grpc::Call<'_, $response> {
                // Without the inherent function, the call below would resolve to the trait method and recurse forever.
                // This second candidate makes that an error at compile time.
                #[allow(dead_code)]
                trait InherentFunctionIsMissing {
                    fn $body() {}
                }
                impl<T> InherentFunctionIsMissing for T {}

                ::std::boxed::Box::pin(<$service>::$body(service, request))
            }
            boxed(self, request)
        }
    };
}

/// The future that a method of a gRPC service returns.
pub type Call<'a, T> = std::pin::Pin<Box<dyn Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send + 'a>>;
