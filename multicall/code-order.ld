/* Made by `cargo xtask code-order`; docs/design/code-order.md has the reasons. Each entry has a crate, and the
   beginnings of the names of its functions that run in a quiet cluster. A pattern without a match does no harm. */
OVERWRITE_SECTIONS { .text : {
*.addr2line-*( .text*)
*.aes256ctr_poly1305aes-*( .text*)
*.aho_corasick-*( .text._R* .text._ZN44* .text._ZN4core3* .text._ZN5* .text.u*)
*.alloc-*( .text*)
*.antlr4rust-*( .text._R* .text._ZN108* .text._ZN10antlr4rust10* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8*
  .text._ZN93* .text._ZN94* .text._ZN9hashbrown3r*)
*.asn1_rs-*( .text*)
*.axum-*( .text*)
*.axum_core-*( .text*)
*.base64-*( .text*)
*.blake3-*( .text._R*)
*.bytes-*( .text*)
*.cel-*( .text._R* .text._ZN12* .text._ZN42* .text._ZN44* .text._ZN45* .text._ZN4core3ptr1* .text._ZN4core3ptr2*
  .text._ZN4core4* .text._ZN5alloc11collections5btree8* .text._ZN5alloc2* .text._ZN5alloc4* .text._ZN5alloc7*
  .text._ZN72*)
*.chacha20-*( .text*)
*.clap_builder-*( .text._R* .text._ZN102* .text._ZN104* .text._ZN11* .text._ZN126* .text._ZN128* .text._ZN129*
  .text._ZN12clap_builder4* .text._ZN12clap_builder6p* .text._ZN12clap_builder7builder3*
  .text._ZN12clap_builder7builder6* .text._ZN12clap_builder7builder7* .text._ZN3* .text._ZN4* .text._ZN53*
  .text._ZN5alloc1* .text._ZN5alloc3vec1* .text._ZN5alloc5* .text._ZN5alloc7* .text._ZN6* .text._ZN7* .text._ZN8*
  .text._ZN9*)
*.clap_complete-*( .text._ZN5alloc7* .text._ZN9*)
*.clap_lex-*( .text*)
*.core-*( .text._RNC* .text._RNvMN* .text._RNvMs0* .text._RNvMs3* .text._RNvMs9* .text._RNvMsa* .text._RNvMsu*
  .text._RNvNtC* .text._RNvNtNtC* .text._RNvNv* .text._RNvXN* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3*
  .text._RNvXs4* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXs_* .text._RNvXsa*
  .text._RNvXsd* .text._RNvXse* .text._RNvXsh* .text._RNvXsj*)
*.crc32fast-*( .text*)
*.croner-*( .text._ZN67*)
*.der_parser-*( .text*)
*.etcd_client-*( .text*)
*.fastrand-*( .text*)
*.form_urlencoded-*( .text*)
*.getrandom-*( .text*)
*.gimli-*( .text*)
*.h2-*( .text._R* .text._ZN2h25c* .text._ZN2h25frame4* .text._ZN2h25frame7headers11HeaderBlock1*
  .text._ZN2h25frame7headers11HeaderBlock4load1*
  .text._ZN2h25frame7headers11HeaderBlock4load28_$u7b$$u7b$closure$u7d$$u7d$1* .text._ZN2h25frame7headers2*
  .text._ZN2h25frame7headers6* .text._ZN2h25frame7headers7* .text._ZN2h25frame8* .text._ZN2h25h* .text._ZN2h25proto4*
  .text._ZN2h25proto7streams1* .text._ZN2h25proto7streams4recv4Recv10* .text._ZN2h25proto7streams4recv4Recv12*
  .text._ZN2h25proto7streams4recv4Recv13* .text._ZN2h25proto7streams4recv4Recv16*
  .text._ZN2h25proto7streams4recv4Recv17* .text._ZN2h25proto7streams4recv4Recv2* .text._ZN2h25proto7streams4recv4Recv4*
  .text._ZN2h25proto7streams4recv4Recv8* .text._ZN2h25proto7streams4recv4Recv9* .text._ZN2h25proto7streams4s*
  .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6* .text._ZN2h25proto7streams7* .text._ZN2h25proto9*
  .text._ZN2h25s* .text._ZN2h26* .text._ZN3* .text._ZN4* .text._ZN5* .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9*
  .text.u*)
*.hickory_proto-*( .text._ZN8* .text.u*)
*.http-*( .text._R* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8* .text.u*)
*.httpdate-*( .text*)
*.hyper-*( .text._ZN3* .text._ZN4c* .text._ZN4http6header3map18HeaderMap$LT$T$GT$1*
  .text._ZN4http6header3map18HeaderMap$LT$T$GT$6* .text._ZN4http6header3map18HeaderMap$LT$T$GT$7*
  .text._ZN4http6header3map2* .text._ZN4http6header4* .text._ZN58* .text._ZN5a* .text._ZN5hyper5e* .text._ZN5hyper5p*
  .text._ZN5hyper6* .text._ZN5hyper7* .text._ZN6* .text._ZN9* .text.unlikely._ZN3* .text.unlikely._ZN5a*)
*.hyper_util-*( .text._R* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8*)
*.idna-*( .text._ZN4i*)
*.instant_xml-*( .text._R* .text._ZN5*)
*.jiff-*( .text._ZN4c*)
*.jiff_core-*( .text.u*)
*.json_patch-*( .text._ZN4* .text._ZN6*)
*.kube_cel-*( .text._R*)
*.lz4_flex-*( .text*)
*.matchit-*( .text*)
*.memchr-*( .text._ZN6memchr4arch6x86_644* .text._ZN6memchr4arch6x86_646*)
*.minictl-*( .text._R* .text._ZN13minipod_proto6* .text._ZN17m* .text._ZN36* .text._ZN3std4* .text._ZN44* .text._ZN46*
  .text._ZN4core3ptr107* .text._ZN4core3ptr11* .text._ZN4core3ptr45* .text._ZN4core3ptr46* .text._ZN4core3ptr49*
  .text._ZN4core3ptr51* .text._ZN4core3ptr53* .text._ZN4core3ptr54* .text._ZN4core3ptr56* .text._ZN4core3ptr59*
  .text._ZN4core3ptr61* .text._ZN4core3ptr72* .text._ZN4core3ptr75* .text._ZN4core3ptr79* .text._ZN4core3ptr80*
  .text._ZN4core5slice4sort6shared9smallsort12sort4_stable17h* .text._ZN4h*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$3*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree6search91_$LT$impl$u20$alloc..collections..btr*
  .text._ZN5alloc11collections5btree8* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10retain_mut17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h* .text._ZN5alloc4* .text._ZN5alloc5* .text._ZN5alloc7*
  .text._ZN5b* .text._ZN5tokio4sync4mpsc4c* .text._ZN5tokio4u* .text._ZN61* .text._ZN65* .text._ZN67_$LT$m*
  .text._ZN69_$LT$mi* .text._ZN69_$LT$t* .text._ZN70_$LT$alloc..v* .text._ZN70_$LT$minipod_proto..v1..O*
  .text._ZN70_$LT$minipod_proto..v1..Po* .text._ZN72_$LT$minipod_proto..v1..Con*
  .text._ZN72_$LT$minipod_proto..v1..PodS* .text._ZN73_$LT$P* .text._ZN73_$LT$minipod_proto..v1..N*
  .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN74_$LT$minipod_proto..v1..V* .text._ZN75_$LT$m*
  .text._ZN76_$LT$minictl..ch* .text._ZN76_$LT$minictl..commands..ui* .text._ZN76_$LT$minipod_proto..v1..H*
  .text._ZN76_$LT$minipod_proto..v1..N* .text._ZN76_$LT$minipod_s* .text._ZN77_$LT$minipod_proto..v1..C*
  .text._ZN77_$LT$minipod_proto..v1..N* .text._ZN78_$LT$minipod_proto..v1..C* .text._ZN78_$LT$minipod_proto..v1..O*
  .text._ZN78_$LT$t* .text._ZN79* .text._ZN81_$LT$minipod_proto..v1..P* .text._ZN82_$LT$minictl..commands..b*
  .text._ZN82_$LT$minip* .text._ZN83_$LT$minip* .text._ZN84_$LT$m*
  .text._ZN86_$LT$alloc..vec..into_iter..IntoIter$LT$T$C$A$GT$$u20$as$u20$core..op* .text._ZN88_$LT$minip* .text._ZN8i*
  .text._ZN90_$LT$m* .text._ZN92_$LT$minictl..con* .text._ZN93_$LT$h* .text._ZN96_$LT$minictl..commands..cr*
  .text._ZN97_$LT$minictl..commands..backup..m* .text._ZN97_$LT$t*)
*.minipod_api_types-*( .text._R* .text._ZN100_$LT$minipod_api_types..generated..C*
  .text._ZN100_$LT$minipod_api_types..generated..D* .text._ZN100_$LT$minipod_api_types..generated..E*
  .text._ZN100_$LT$minipod_api_types..generated..R* .text._ZN100_$LT$minipod_api_types..generated..S*
  .text._ZN101_$LT$minipod_api_types..generated..E* .text._ZN101_$LT$minipod_api_types..generated..S*
  .text._ZN102_$LT$c* .text._ZN102_$LT$minipod_api_types..generated..D*
  .text._ZN102_$LT$minipod_api_types..generated..I* .text._ZN102_$LT$minipod_api_types..generated..P*
  .text._ZN102_$LT$minipod_api_types..generated..R* .text._ZN103_$LT$minipod_api_types..generated..C*
  .text._ZN103_$LT$minipod_api_types..generated..L* .text._ZN103_$LT$minipod_api_types..generated..S*
  .text._ZN103_$LT$minipod_api_types..generated..V* .text._ZN104_$LT$minipod_api_types..generated..C*
  .text._ZN104_$LT$minipod_api_types..generated..D* .text._ZN104_$LT$minipod_api_types..generated..E*
  .text._ZN104_$LT$minipod_api_types..generated..L* .text._ZN104_$LT$minipod_api_types..generated..U*
  .text._ZN104_$LT$minipod_api_types..generated..V* .text._ZN105* .text._ZN106* .text._ZN107* .text._ZN108*
  .text._ZN111* .text._ZN112* .text._ZN118* .text._ZN12* .text._ZN13* .text._ZN17minipod_api_types11*
  .text._ZN17minipod_api_types15* .text._ZN17minipod_api_types5*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$7of_json17h* .text._ZN17minipod_api_types7n*
  .text._ZN17minipod_api_types7s* .text._ZN17minipod_api_types8* .text._ZN17minipod_api_types9* .text._ZN3*
  .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr61* .text._ZN4core3ptr62*
  .text._ZN4core3ptr65* .text._ZN4core3ptr66* .text._ZN4core3ptr68* .text._ZN4core3ptr69* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr93* .text._ZN4core3ptr98* .text._ZN4core6* .text._ZN5* .text._ZN6* .text._ZN7*
  .text._ZN80_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$minipod_api_types..value..Js* .text._ZN80_$LT$s*
  .text._ZN83_$LT$mi* .text._ZN85_$LT$core..option..Option$LT$T$GT$$u20$as$u20$minipod_api_types..valu*
  .text._ZN85_$LT$m* .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN89* .text._ZN8i* .text._ZN90* .text._ZN92*
  .text._ZN93* .text._ZN94* .text._ZN95_$LT$minipod_a* .text._ZN96* .text._ZN97_$LT$minipod_api_types..generated..A*
  .text._ZN97_$LT$minipod_api_types..generated..C* .text._ZN97_$LT$minipod_api_types..generated..S* .text._ZN98*
  .text._ZN99_$LT$minipod_api_types..generated..C* .text._ZN99_$LT$minipod_api_types..generated..E*
  .text._ZN99_$LT$minipod_api_types..generated..R* .text._ZN99_$LT$minipod_api_types..generated..S*
  .text._ZN99_$LT$minipod_api_types..generated..T* .text.u*)
*.minipod_apiserver-*( .text._R* .text._ZN100_$LT$m* .text._ZN101* .text._ZN102* .text._ZN103* .text._ZN104_$LT$c*
  .text._ZN104_$LT$f* .text._ZN104_$LT$m* .text._ZN105* .text._ZN106_$LT$core..iter..adapters..c*
  .text._ZN106_$LT$core..iter..adapters..f* .text._ZN106_$LT$m* .text._ZN107* .text._ZN108* .text._ZN109*
  .text._ZN10serde_core3* .text._ZN10serde_j* .text._ZN10t* .text._ZN110* .text._ZN111* .text._ZN112* .text._ZN114*
  .text._ZN115* .text._ZN116* .text._ZN117* .text._ZN11etcd_client3rpc11maintenance17MaintenanceClient6*
  .text._ZN11etcd_client3rpc2k* .text._ZN11etcd_client3rpc5* .text._ZN11etcd_client3rpc7* .text._ZN11etcd_client3rpc8*
  .text._ZN11etcd_client6* .text._ZN126_$LT$m* .text._ZN127* .text._ZN128* .text._ZN129* .text._ZN12c*
  .text._ZN12futures_t* .text._ZN12futures_util6stream17futures_unordered2*
  .text._ZN12futures_util6stream17futures_unordered4task9waker_ref12*
  .text._ZN12futures_util6stream17futures_unordered4task9waker_ref13*
  .text._ZN12futures_util6stream17futures_unordered4task9waker_ref19* .text._ZN12t* .text._ZN131*
  .text._ZN134_$LT$minipod_apiserver..tasks..claims..ClaimRemovalController$u20$as*
  .text._ZN135_$LT$minipod_apiserver..tasks..namespaces..NamespaceController$u20$a* .text._ZN136_$LT$m*
  .text._ZN137_$LT$minipod_a* .text._ZN137_$LT$minipod_proto..v1..images_server..ImagesServer$LT$T$GT$$u20$as$*
  .text._ZN138* .text._ZN139_$LT$minipod_a* .text._ZN13minipod_proto10data_kinds26Typed$LT$Spec$C$Status$GT$4read17h*
  .text._ZN13minipod_proto9* .text._ZN13minipod_store5* .text._ZN13minipod_store7e* .text._ZN13minipod_store7r*
  .text._ZN13minipod_store7service5* .text._ZN13minipod_store7service8* .text._ZN140* .text._ZN141*
  .text._ZN142_$LT$minipod_a* .text._ZN144_$LT$minipod_a*
  .text._ZN145_$LT$minipod_proto..v1..explaining_server..ExplainingServer$LT$T$GT$*
  .text._ZN145_$LT$minipod_proto..v1..identities_server..IdentitiesServer$LT$T$GT$*
  .text._ZN145_$LT$minipod_proto..v1..scheduling_server..SchedulingServer$LT$T$GT$* .text._ZN146_$LT$minipod_a*
  .text._ZN148_$LT$minipod_a* .text._ZN148_$LT$minipod_proto..v1..node_volumes_server..NodeVolumesServer$LT$T$*
  .text._ZN149* .text._ZN14h* .text._ZN17minipod_api_* .text._ZN17minipod_apiserver18controller_manager11C*
  .text._ZN17minipod_apiserver18controller_manager15* .text._ZN17minipod_apiserver18controller_manager5*
  .text._ZN17minipod_apiserver18controller_manager6l* .text._ZN17minipod_apiserver18controller_manager6runner1*
  .text._ZN17minipod_apiserver18controller_manager6runner3*
  .text._ZN17minipod_apiserver18controller_manager6runner8run_task28_$u7b$$u7b$clo*
  .text._ZN17minipod_apiserver18controller_manager7* .text._ZN17minipod_apiserver18controller_manager8*
  .text._ZN17minipod_apiserver5serve10* .text._ZN17minipod_apiserver5serve12*
  .text._ZN17minipod_apiserver5serve13state_metrics8register1* .text._ZN17minipod_apiserver5serve14*
  .text._ZN17minipod_apiserver5serve4* .text._ZN17minipod_apiserver5serve5* .text._ZN17minipod_apiserver5serve6*
  .text._ZN17minipod_apiserver5serve8* .text._ZN17minipod_apiserver5serve9* .text._ZN17minipod_apiserver5tasks10c*
  .text._ZN17minipod_apiserver5tasks10d* .text._ZN17minipod_apiserver5tasks10namespaces7p*
  .text._ZN17minipod_apiserver5tasks11* .text._ZN17minipod_apiserver5tasks12* .text._ZN17minipod_apiserver5tasks13*
  .text._ZN17minipod_apiserver5tasks16* .text._ZN17minipod_apiserver5tasks17c*
  .text._ZN17minipod_apiserver5tasks17site_certificates3* .text._ZN17minipod_apiserver5tasks17site_certificates6i*
  .text._ZN17minipod_apiserver5tasks17site_certificates7secrets1* .text._ZN17minipod_apiserver5tasks3*
  .text._ZN17minipod_apiserver5tasks5* .text._ZN17minipod_apiserver5tasks6a* .text._ZN17minipod_apiserver5tasks6e*
  .text._ZN17minipod_apiserver5tasks6h* .text._ZN17minipod_apiserver5tasks6m* .text._ZN17minipod_apiserver5tasks6r*
  .text._ZN17minipod_apiserver5tasks6t* .text._ZN17minipod_apiserver5tasks6w*
  .text._ZN17minipod_apiserver5tasks7gateway3api10GatewayApi1*
  .text._ZN17minipod_apiserver5tasks7gateway3api10GatewayApi6* .text._ZN17minipod_apiserver5tasks7gateway3r*
  .text._ZN17minipod_apiserver5tasks7gateway5* .text._ZN17minipod_apiserver5tasks7gateway6*
  .text._ZN17minipod_apiserver5tasks7gateway9ingresses9Ingresses1*
  .text._ZN17minipod_apiserver5tasks7gateway9ingresses9Ingresses8* .text._ZN17minipod_apiserver5tasks7n*
  .text._ZN17minipod_apiserver5tasks7volumes6* .text._ZN17minipod_apiserver5tasks8* .text._ZN17minipod_apiserver7*
  .text._ZN17minipod_apiserver8problems6* .text._ZN17minipod_apiserver8problems7* .text._ZN185* .text._ZN21*
  .text._ZN221_$LT$m* .text._ZN223_$LT$m* .text._ZN224_$LT$m* .text._ZN226_$LT$minipod_apiserver_*
  .text._ZN22minipod_apiserver_auth1* .text._ZN22minipod_apiserver_auth5* .text._ZN22minipod_apiserver_auth8*
  .text._ZN22minipod_apiserver_h* .text._ZN22minipod_c* .text._ZN23minipod_apiserver_c*
  .text._ZN23minipod_apiserver_write1* .text._ZN23minipod_apiserver_write5chain1*
  .text._ZN23minipod_apiserver_write5chain6* .text._ZN23minipod_apiserver_write8registry1*
  .text._ZN23minipod_apiserver_write8registry6* .text._ZN23minipod_apiserver_write8registry8*
  .text._ZN23minipod_apiserver_write8s* .text._ZN25minipod_apiserver_members12cluster_keys9*
  .text._ZN25minipod_apiserver_members7* .text._ZN25minipod_apiserver_s* .text._ZN25minipod_apiserver_tunnels6*
  .text._ZN267* .text._ZN270* .text._ZN271* .text._ZN273* .text._ZN274*
  .text._ZN28minipod_apiserver_claim_data6runner3* .text._ZN28minipod_apiserver_kubernetes1*
  .text._ZN28minipod_apiserver_kubernetes4read61_$LT$impl$u20$minipod_apiserver_ku*
  .text._ZN28minipod_apiserver_kubernetes5wr* .text._ZN2h25codec12framed_write1*
  .text._ZN2h25codec12framed_write24FramedWrite$LT$T$C$B$GT$5flush17h* .text._ZN2h25f*
  .text._ZN2h25proto10connection22* .text._ZN2h25proto10connection27Connection$LT$T$C$P$C$B$GT$4poll17h*
  .text._ZN2h25proto7streams1* .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6*
  .text._ZN2h25proto7streams7* .text._ZN2h25s* .text._ZN2h26* .text._ZN36* .text._ZN3std4* .text._ZN3std6* .text._ZN44*
  .text._ZN48* .text._ZN4a* .text._ZN4core3o* .text._ZN4core3ptr100* .text._ZN4core3ptr101* .text._ZN4core3ptr102*
  .text._ZN4core3ptr103* .text._ZN4core3ptr104* .text._ZN4core3ptr105* .text._ZN4core3ptr106* .text._ZN4core3ptr107*
  .text._ZN4core3ptr108* .text._ZN4core3ptr109* .text._ZN4core3ptr110* .text._ZN4core3ptr111* .text._ZN4core3ptr112*
  .text._ZN4core3ptr113* .text._ZN4core3ptr114* .text._ZN4core3ptr115* .text._ZN4core3ptr116* .text._ZN4core3ptr117*
  .text._ZN4core3ptr118* .text._ZN4core3ptr119* .text._ZN4core3ptr12* .text._ZN4core3ptr13* .text._ZN4core3ptr14*
  .text._ZN4core3ptr151* .text._ZN4core3ptr152* .text._ZN4core3ptr153* .text._ZN4core3ptr155* .text._ZN4core3ptr156*
  .text._ZN4core3ptr157* .text._ZN4core3ptr158* .text._ZN4core3ptr159* .text._ZN4core3ptr160* .text._ZN4core3ptr161*
  .text._ZN4core3ptr162* .text._ZN4core3ptr163* .text._ZN4core3ptr164* .text._ZN4core3ptr165* .text._ZN4core3ptr166*
  .text._ZN4core3ptr167* .text._ZN4core3ptr168* .text._ZN4core3ptr169* .text._ZN4core3ptr170* .text._ZN4core3ptr171*
  .text._ZN4core3ptr172* .text._ZN4core3ptr173* .text._ZN4core3ptr174* .text._ZN4core3ptr175* .text._ZN4core3ptr176*
  .text._ZN4core3ptr177* .text._ZN4core3ptr178* .text._ZN4core3ptr179* .text._ZN4core3ptr18* .text._ZN4core3ptr19*
  .text._ZN4core3ptr200* .text._ZN4core3ptr201* .text._ZN4core3ptr202* .text._ZN4core3ptr204* .text._ZN4core3ptr207*
  .text._ZN4core3ptr21* .text._ZN4core3ptr22* .text._ZN4core3ptr23* .text._ZN4core3ptr24* .text._ZN4core3ptr25*
  .text._ZN4core3ptr260* .text._ZN4core3ptr264* .text._ZN4core3ptr269* .text._ZN4core3ptr27* .text._ZN4core3ptr28*
  .text._ZN4core3ptr29* .text._ZN4core3ptr30* .text._ZN4core3ptr32* .text._ZN4core3ptr33* .text._ZN4core3ptr34*
  .text._ZN4core3ptr364* .text._ZN4core3ptr365* .text._ZN4core3ptr368* .text._ZN4core3ptr370* .text._ZN4core3ptr374*
  .text._ZN4core3ptr376* .text._ZN4core3ptr377* .text._ZN4core3ptr380* .text._ZN4core3ptr386* .text._ZN4core3ptr40*
  .text._ZN4core3ptr41* .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr44* .text._ZN4core3ptr45*
  .text._ZN4core3ptr46* .text._ZN4core3ptr47* .text._ZN4core3ptr48* .text._ZN4core3ptr49* .text._ZN4core3ptr50*
  .text._ZN4core3ptr51drop_in_place$LT$minipod_apiserver_p* .text._ZN4core3ptr51drop_in_place$LT$minipod_i*
  .text._ZN4core3ptr51drop_in_place$LT$minipod_s* .text._ZN4core3ptr51drop_in_place$LT$r* .text._ZN4core3ptr52*
  .text._ZN4core3ptr53* .text._ZN4core3ptr54* .text._ZN4core3ptr55* .text._ZN4core3ptr56* .text._ZN4core3ptr57*
  .text._ZN4core3ptr58* .text._ZN4core3ptr59* .text._ZN4core3ptr60* .text._ZN4core3ptr61* .text._ZN4core3ptr62*
  .text._ZN4core3ptr63* .text._ZN4core3ptr64* .text._ZN4core3ptr65* .text._ZN4core3ptr66* .text._ZN4core3ptr67*
  .text._ZN4core3ptr68* .text._ZN4core3ptr69* .text._ZN4core3ptr70* .text._ZN4core3ptr72* .text._ZN4core3ptr73*
  .text._ZN4core3ptr74* .text._ZN4core3ptr75* .text._ZN4core3ptr76* .text._ZN4core3ptr77* .text._ZN4core3ptr78*
  .text._ZN4core3ptr79* .text._ZN4core3ptr80* .text._ZN4core3ptr81* .text._ZN4core3ptr82* .text._ZN4core3ptr83*
  .text._ZN4core3ptr84* .text._ZN4core3ptr85* .text._ZN4core3ptr86* .text._ZN4core3ptr87* .text._ZN4core3ptr88*
  .text._ZN4core3ptr89* .text._ZN4core3ptr90* .text._ZN4core3ptr91* .text._ZN4core3ptr92* .text._ZN4core3ptr93*
  .text._ZN4core3ptr94* .text._ZN4core3ptr95* .text._ZN4core3ptr96* .text._ZN4core3ptr97* .text._ZN4core3ptr98*
  .text._ZN4core3ptr99* .text._ZN4core3s* .text._ZN4core4h* .text._ZN4core4i* .text._ZN4core5e*
  .text._ZN4core5slice4sort6shared9smallsort2* .text._ZN4core5slice4sort6stable1*
  .text._ZN4core5slice4sort6stable5drift4sort17h* .text._ZN4core5slice4sort6stable9quicksort9quicksort17h*
  .text._ZN4http1* .text._ZN4http3* .text._ZN4http6* .text._ZN4raft4raft13Raft$LT$T$GT$16*
  .text._ZN4raft4raft13Raft$LT$T$GT$3* .text._ZN4raft4raft13Raft$LT$T$GT$4* .text._ZN4raft4raft13Raft$LT$T$GT$5*
  .text._ZN4raft4raft13Raft$LT$T$GT$8* .text._ZN4raft8* .text._ZN52*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$2*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6insert17h*
  .text._ZN5alloc11collections5btree3map25I* .text._ZN5alloc11collections5btree3map5entry3*
  .text._ZN5alloc11collections5btree3s*
  .text._ZN5alloc11collections5btree4node29BalancingContext$LT$K$C$V$GT$15bulk_ste*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections9* .text._ZN5alloc3s* .text._ZN5alloc3vec10*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$6retain28_$u7b$$u7b$closure$u7d$$u7d$17h* .text._ZN5alloc4* .text._ZN5alloc5*
  .text._ZN5b* .text._ZN5hyper6client8* .text._ZN5hyper6s* .text._ZN5prost7* .text._ZN5prost8encoding4*
  .text._ZN5prost8encoding5* .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message14merge_repeated17h*
  .text._ZN5prost8encoding7message2* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding7message6encode17h* .text._ZN5prost8encoding93* .text._ZN5prost8encoding9btree_map1*
  .text._ZN5prost8encoding9btree_map6* .text._ZN5tokio3* .text._ZN5tokio4sync4mpsc4* .text._ZN5tokio4sync4mpsc7*
  .text._ZN5tokio4sync5* .text._ZN5tokio4sync7* .text._ZN5tokio4sync9* .text._ZN5tokio4t* .text._ZN5tokio4u*
  .text._ZN5tokio7runtime2* .text._ZN5tokio7runtime4task3raw15* .text._ZN5tokio7runtime4task3raw17*
  .text._ZN5tokio7runtime4task3raw21drop_join_handle_slow17h* .text._ZN5tokio7runtime4task3raw4poll17h*
  .text._ZN5tokio7runtime4task3raw7* .text._ZN5tokio7runtime4task3raw8sc* .text._ZN5tokio7runtime4task4*
  .text._ZN5tokio7runtime4task7harness11cancel_task17h* .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$1*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$3* .text._ZN5tonic6c*
  .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$12map_response17h* .text._ZN5tonic7* .text._ZN5tonic9* .text._ZN61*
  .text._ZN62* .text._ZN63_$LT$A$u20$as$u20$core..slice..cmp..SlicePartialEq$LT$B$GT$$GT$17equa* .text._ZN63_$LT$s*
  .text._ZN65* .text._ZN66_$LT$e* .text._ZN67_$LT$alloc..vec..Vec$LT$T$C$A$GT$$u20$as$u20$core..clone..Clone$GT$5c*
  .text._ZN67_$LT$m* .text._ZN68* .text._ZN69_$LT$T* .text._ZN69_$LT$a*
  .text._ZN69_$LT$minipod_proto..v1..Volume$u20$as$u20$prost..message..Message$GT$* .text._ZN69_$LT$minipod_s*
  .text._ZN6r* .text._ZN70_$LT$a* .text._ZN70_$LT$minipod_proto..v1..N* .text._ZN70_$LT$minipod_proto..v1..O*
  .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN70_$LT$minipod_proto..v1..o* .text._ZN71* .text._ZN72_$LT$T* .text._ZN72_$LT$minipod_proto..v1..C*
  .text._ZN72_$LT$minipod_proto..v1..P* .text._ZN72_$LT$minipod_proto..v1..o* .text._ZN73_$LT$P* .text._ZN73_$LT$mi*
  .text._ZN73_$LT$t* .text._ZN74_$LT$T* .text._ZN74_$LT$b* .text._ZN74_$LT$minipod_proto..v1..N*
  .text._ZN74_$LT$minipod_proto..v1..V*
  .text._ZN75_$LT$F$u20$as$u20$clap_builder..builder..value_parser..TypedValuePars* .text._ZN75_$LT$m* .text._ZN76*
  .text._ZN77* .text._ZN78_$LT$m* .text._ZN79_$LT$h* .text._ZN79_$LT$m* .text._ZN79_$LT$t* .text._ZN7m* .text._ZN7t*
  .text._ZN80_$LT$h* .text._ZN80_$LT$m* .text._ZN80_$LT$s* .text._ZN80_$LT$t* .text._ZN81* .text._ZN82*
  .text._ZN83_$LT$b* .text._ZN83_$LT$h* .text._ZN83_$LT$m*
  .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN84* .text._ZN85_$LT$mi*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$m*
  .text._ZN86_$LT$s* .text._ZN87* .text._ZN88* .text._ZN89_$LT$e* .text._ZN89_$LT$mi* .text._ZN89_$LT$s*
  .text._ZN89_$LT$tonic..codec..decode..Streaming$LT$T$GT$$u20$as$u20$futures_core* .text._ZN89_$LT$tr* .text._ZN8i*
  .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN93_$LT$e*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN93_$LT$mi*
  .text._ZN93_$LT$t* .text._ZN94* .text._ZN95*
  .text._ZN96_$LT$alloc..collections..btree..map..BTreeMap$LT$K$C$V$C$A$GT$$u20$as* .text._ZN96_$LT$f*
  .text._ZN96_$LT$m* .text._ZN96_$LT$t* .text._ZN97_$LT$mi* .text._ZN98_$LT$a* .text._ZN98_$LT$e* .text._ZN98_$LT$m*
  .text._ZN99_$LT$mi* .text._ZN99_$LT$r*
  .text._ZN99_$LT$tower..util..map_future..MapFuture$LT$S$C$F$GT$$u20$as$u20$tower* .text._ZN9h* .text.unlikely._ZN3*
  .text.unlikely._ZN5* .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*.minipod_apiserver_alarms-*( .text._ZN10* .text._ZN11* .text._ZN12* .text._ZN13* .text._ZN24minipod_apiserver_alarms7*
  .text._ZN24minipod_apiserver_alarms8* .text._ZN4core3* .text._ZN5alloc11collections5btree3* .text._ZN5alloc3*
  .text._ZN6* .text._ZN8* .text._ZN9*)
*.minipod_apiserver_auth-*( .text._R* .text._ZN102* .text._ZN106* .text._ZN10s* .text._ZN11* .text._ZN12*
  .text._ZN13minipod_proto2v11_8* .text._ZN13minipod_proto9* .text._ZN14* .text._ZN16*
  .text._ZN22minipod_apiserver_auth10* .text._ZN22minipod_apiserver_auth11p* .text._ZN22minipod_apiserver_auth12*
  .text._ZN22minipod_apiserver_auth13* .text._ZN22minipod_apiserver_auth15* .text._ZN22minipod_apiserver_auth16*
  .text._ZN22minipod_apiserver_auth17* .text._ZN22minipod_apiserver_auth18* .text._ZN22minipod_apiserver_auth4b*
  .text._ZN22minipod_apiserver_auth4oidc8* .text._ZN22minipod_apiserver_auth5audit8*
  .text._ZN22minipod_apiserver_auth5c* .text._ZN22minipod_apiserver_auth5r* .text._ZN22minipod_apiserver_auth6*
  .text._ZN22minipod_apiserver_auth7rec* .text._ZN22minipod_apiserver_auth7reviews6*
  .text._ZN22minipod_apiserver_auth8* .text._ZN22minipod_apiserver_auth9* .text._ZN3* .text._ZN44*
  .text._ZN4core3ops8function6FnOnce9call_once17h* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4core4h* .text._ZN4core5slice4sort6sh* .text._ZN4core6* .text._ZN4h*
  .text._ZN5a* .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message5merge17h* .text._ZN5prost8encoding9*
  .text._ZN5t* .text._ZN63* .text._ZN69_$LT$$* .text._ZN73* .text._ZN75* .text._ZN80* .text._ZN83_$LT$mi* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$mi*
  .text._ZN86_$LT$s* .text._ZN87* .text._ZN89_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.*
  .text._ZN8i* .text._ZN9* .text.u*)
*.minipod_apiserver_binding-*( .text._R* .text._ZN10* .text._ZN114* .text._ZN115* .text._ZN11etcd_client3* .text._ZN12*
  .text._ZN23minipod_apiserver_c* .text._ZN23minipod_apiserver_write8registry13write_batcher12WriteBatcher3t*
  .text._ZN25minipod_apiserver_binding1* .text._ZN25minipod_apiserver_binding6cl*
  .text._ZN25minipod_apiserver_binding6d* .text._ZN25minipod_apiserver_binding7execute1*
  .text._ZN25minipod_apiserver_binding7execute5* .text._ZN25minipod_apiserver_binding7execute9*
  .text._ZN25minipod_apiserver_s* .text._ZN48* .text._ZN4core3ptr10* .text._ZN4core3ptr11* .text._ZN4core3ptr13*
  .text._ZN4core3ptr14* .text._ZN4core3ptr15* .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr2*
  .text._ZN4core3ptr41* .text._ZN4core3ptr43* .text._ZN4core3ptr45* .text._ZN4core3ptr46* .text._ZN4core3ptr49*
  .text._ZN4core3ptr50* .text._ZN4core3ptr54* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4h* .text._ZN5alloc11collections5btree3* .text._ZN5alloc3*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding7message6*
  .text._ZN5prost8encoding9* .text._ZN5t* .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN90* .text._ZN91* .text._ZN92*
  .text._ZN93* .text._ZN95* .text._ZN96* .text._ZN99_$LT$mi* .text.u*)
*.minipod_apiserver_cache-*( .text._R* .text._ZN1* .text._ZN23minipod_apiserver_cache1*
  .text._ZN23minipod_apiserver_cache4* .text._ZN23minipod_apiserver_cache5C* .text._ZN23minipod_apiserver_cache5e*
  .text._ZN23minipod_apiserver_cache5rules8* .text._ZN23minipod_apiserver_cache5s*
  .text._ZN23minipod_apiserver_cache6f* .text._ZN23minipod_apiserver_cache6l* .text._ZN23minipod_apiserver_cache7*
  .text._ZN23minipod_apiserver_cache9* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr2*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc4* .text._ZN5prost8encoding1* .text._ZN5prost8encoding4*
  .text._ZN5prost8encoding5* .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message14merge_repeated17h*
  .text._ZN5prost8encoding7message5merge17h* .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN5t*
  .text._ZN66* .text._ZN67_$LT$alloc..vec..Vec$LT$T$C$A$GT$$u20$as$u20$core..clone..Clone$GT$5c* .text._ZN67_$LT$m*
  .text._ZN70_$LT$minipod_proto..v* .text._ZN78* .text._ZN8* .text._ZN9* .text.unlikely._ZN3* .text.unlikely._ZN5*
  .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*.minipod_apiserver_cel-*( .text._R* .text._ZN4core3* .text._ZN4core4* .text._ZN5* .text._ZN8* .text._ZN9*)
*.minipod_apiserver_certificates-*( .text._ZN10* .text._ZN11* .text._ZN16* .text._ZN46* .text._ZN4core3*
  .text._ZN4core5a* .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree6* .text._ZN6* .text._ZN7*
  .text._ZN8* .text._ZN90_$LT$mi* .text._ZN92_$LT$mi* .text._ZN93_$LT$mi* .text._ZN94_$LT$mi* .text._ZN96_$LT$mi*
  .text._ZN98_$LT$mi*)
*.minipod_apiserver_claim_data-*( .text._R*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN113_$LT$m* .text._ZN116*
  .text._ZN118* .text._ZN28minipod_apiserver_claim_data6decide6a* .text._ZN28minipod_apiserver_claim_data7c*
  .text._ZN4core3ptr17* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr9* .text._ZN5alloc11collections5btree3map25I* .text._ZN5alloc11collections5btree8*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14* .text._ZN5alloc4* .text._ZN5tokio4t* .text._ZN61* .text._ZN62* .text._ZN68*
  .text._ZN70* .text._ZN71* .text._ZN74* .text._ZN75* .text._ZN81* .text._ZN84_$LT$mi* .text._ZN85* .text._ZN86_$LT$mi*
  .text._ZN87_$LT$m* .text._ZN88_$LT$mi* .text._ZN91_$LT$mi* .text._ZN92_$LT$mi* .text._ZN96_$LT$mi* .text._ZN99*
  .text._ZN9h*)
*.minipod_apiserver_custom-*( .text._ZN6*)
*.minipod_apiserver_grpc-*( .text._R* .text._ZN101* .text._ZN103_$LT$m* .text._ZN104* .text._ZN110*
  .text._ZN11etcd_client3rpc2kv1* .text._ZN11etcd_client3rpc2kv8KvClient3* .text._ZN12f* .text._ZN135* .text._ZN136*
  .text._ZN138* .text._ZN139_$LT$minipod_proto..v1..objects_server..ObjectsServer$LT$T$GT$$u20$a*
  .text._ZN13minipod_proto2v111* .text._ZN13minipod_proto2v112*
  .text._ZN13minipod_proto2v114server_message7Message6encode17h* .text._ZN13minipod_proto2v16*
  .text._ZN22minipod_apiserver_grpc10explaining10Schedulers4*
  .text._ZN22minipod_apiserver_grpc10explaining10Schedulers5*
  .text._ZN22minipod_apiserver_grpc10explaining13ExplainingApi3*
  .text._ZN22minipod_apiserver_grpc10explaining13ExplainingApi6*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi12t*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi8*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi9*
  .text._ZN22minipod_apiserver_grpc10scheduling13SchedulingApi1*
  .text._ZN22minipod_apiserver_grpc12node_volumes14NodeVolumesApi6* .text._ZN22minipod_apiserver_grpc5n*
  .text._ZN22minipod_apiserver_grpc6d* .text._ZN22minipod_apiserver_grpc6images1*
  .text._ZN22minipod_apiserver_grpc6images9ImagesApi1* .text._ZN22minipod_apiserver_grpc6images9ImagesApi2*
  .text._ZN22minipod_apiserver_grpc6images9ImagesApi4l* .text._ZN22minipod_apiserver_grpc6images9t*
  .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi10* .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi14*
  .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi3* .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi4*
  .text._ZN22minipod_apiserver_grpc7objects11* .text._ZN22minipod_apiserver_grpc7objects13*
  .text._ZN22minipod_apiserver_grpc7objects14* .text._ZN22minipod_apiserver_grpc8* .text._ZN23minipod_apiserver_c*
  .text._ZN23minipod_apiserver_nodes5l* .text._ZN23minipod_apiserver_nodes5wakes3* .text._ZN23minipod_apiserver_nodes6*
  .text._ZN23minipod_apiserver_nodes7n* .text._ZN23minipod_apiserver_nodes7session3*
  .text._ZN23minipod_apiserver_nodes7session4* .text._ZN23minipod_apiserver_nodes7session7Session10*
  .text._ZN23minipod_apiserver_nodes7session7Session11* .text._ZN23minipod_apiserver_nodes7session7Session12*
  .text._ZN23minipod_apiserver_nodes7session7Session4* .text._ZN23minipod_apiserver_nodes7session7Session5*
  .text._ZN23minipod_apiserver_nodes7session7Session8* .text._ZN23minipod_apiserver_nodes8p*
  .text._ZN23minipod_apiserver_nodes8register9Registrar8* .text._ZN23minipod_apiserver_w* .text._ZN255* .text._ZN259*
  .text._ZN25minipod_apiserver_storage1* .text._ZN25minipod_apiserver_storage7* .text._ZN25minipod_apiserver_storage9*
  .text._ZN25minipod_apiserver_tunnels6* .text._ZN26* .text._ZN48* .text._ZN4core3o* .text._ZN4core3ptr100*
  .text._ZN4core3ptr101* .text._ZN4core3ptr103* .text._ZN4core3ptr104* .text._ZN4core3ptr105* .text._ZN4core3ptr106*
  .text._ZN4core3ptr107* .text._ZN4core3ptr109* .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13*
  .text._ZN4core3ptr14* .text._ZN4core3ptr15* .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18*
  .text._ZN4core3ptr19* .text._ZN4core3ptr22* .text._ZN4core3ptr23* .text._ZN4core3ptr24* .text._ZN4core3ptr25*
  .text._ZN4core3ptr26* .text._ZN4core3ptr27* .text._ZN4core3ptr28* .text._ZN4core3ptr29* .text._ZN4core3ptr31*
  .text._ZN4core3ptr35* .text._ZN4core3ptr37* .text._ZN4core3ptr39* .text._ZN4core3ptr40* .text._ZN4core3ptr41*
  .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr45* .text._ZN4core3ptr46* .text._ZN4core3ptr47*
  .text._ZN4core3ptr50* .text._ZN4core3ptr51drop_in_place$LT$r* .text._ZN4core3ptr55* .text._ZN4core3ptr56*
  .text._ZN4core3ptr57* .text._ZN4core3ptr58* .text._ZN4core3ptr59* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr90* .text._ZN4core3ptr91* .text._ZN4core3ptr92* .text._ZN4core3ptr93*
  .text._ZN4core3ptr94* .text._ZN4core3ptr95* .text._ZN4core3ptr96* .text._ZN4core3ptr97* .text._ZN4core3ptr98*
  .text._ZN4core3ptr99* .text._ZN4h* .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree6*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message14merge_repeated17h* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding7message6encode17h* .text._ZN5prost8encoding9btree_map1* .text._ZN5prost8encoding9btree_map6*
  .text._ZN5tokio4sync4mpsc4* .text._ZN5tokio4sync4mpsc7* .text._ZN5tokio4sync5* .text._ZN5tokio4sync7*
  .text._ZN5tokio7runtime4task3raw1* .text._ZN5tokio7runtime4task3raw21drop_join_handle_slow17h*
  .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task4*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$3new17h* .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$7*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$8* .text._ZN5tonic5codec7* .text._ZN5tonic6c*
  .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$12* .text._ZN5tonic6st* .text._ZN61* .text._ZN62* .text._ZN67_$LT$m*
  .text._ZN68* .text._ZN69_$LT$minipod_proto..v1..O*
  .text._ZN69_$LT$minipod_proto..v1..Volume$u20$as$u20$prost..message..Message$GT$*
  .text._ZN70_$LT$minipod_proto..v1..N* .text._ZN70_$LT$minipod_proto..v1..O*
  .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN70_$LT$minipod_proto..v1..o* .text._ZN72*
  .text._ZN73_$LT$minipod_proto..v1..NodeStatus$u20$as$u20$prost..message..Message*
  .text._ZN73_$LT$minipod_proto..v1..Ob*
  .text._ZN73_$LT$minipod_proto..v1..OpenStream$u20$as$u20$prost..message..Message*
  .text._ZN73_$LT$minipod_proto..v1..P* .text._ZN73_$LT$t* .text._ZN75_$LT$minipod_proto..v1..S* .text._ZN76*
  .text._ZN78_$LT$minipod_proto..v1..C* .text._ZN78_$LT$minipod_proto..v1..M* .text._ZN82* .text._ZN83_$LT$$*
  .text._ZN83_$LT$m* .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN84*
  .text._ZN86_$LT$mi* .text._ZN87* .text._ZN88* .text._ZN89* .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN93_$LT$e*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN96_$LT$a* .text._ZN98*
  .text._ZN99* .text.u*)
*.minipod_apiserver_http-*( .text._R* .text._ZN12* .text._ZN133_$LT$m* .text._ZN22minipod_apiserver_http16*
  .text._ZN22minipod_apiserver_http4* .text._ZN22minipod_apiserver_http5* .text._ZN22minipod_apiserver_http6ac*
  .text._ZN22minipod_apiserver_http8response7* .text._ZN22minipod_apiserver_http8response8*
  .text._ZN22minipod_apiserver_http8response9HttpError1* .text._ZN22minipod_apiserver_http8response9HttpError6*
  .text._ZN22minipod_apiserver_http8response9w* .text._ZN3* .text._ZN4* .text._ZN5* .text._ZN6* .text._ZN7* .text._ZN8*
  .text._ZN9*)
*.minipod_apiserver_images-*( .text._ZN11etcd_client3rpc2kv1* .text._ZN5alloc11collections5btree6* .text._ZN5alloc4*
  .text._ZN5b* .text._ZN5prost8encoding6* .text._ZN70* .text._ZN83* .text._ZN92* .text._ZN9h*)
*.minipod_apiserver_ingress-*( .text._R* .text._ZN100* .text._ZN101_$LT$m*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN103* .text._ZN104*
  .text._ZN105_$LT$m* .text._ZN106* .text._ZN108* .text._ZN109_$LT$m* .text._ZN10serde_json5value3*
  .text._ZN10serde_json5value8* .text._ZN110_$LT$m*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN112* .text._ZN113*
  .text._ZN114_$LT$m* .text._ZN116* .text._ZN12* .text._ZN13* .text._ZN142_$LT$m* .text._ZN16*
  .text._ZN25minipod_apiserver_ingress11gateway_api1* .text._ZN25minipod_apiserver_ingress11gateway_api6*
  .text._ZN25minipod_apiserver_ingress11gateway_api7o* .text._ZN25minipod_apiserver_ingress11o*
  .text._ZN25minipod_apiserver_ingress5h* .text._ZN25minipod_apiserver_ingress5t*
  .text._ZN25minipod_apiserver_ingress8k* .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4core5a*
  .text._ZN5alloc11collections5btree1* .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$1*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$3*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$9* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map3* .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree4node12*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6remove25* .text._ZN5alloc11collections5btree6remove26*
  .text._ZN5alloc11collections5btree6search1* .text._ZN5alloc11collections5btree6search9*
  .text._ZN5alloc11collections5btree8* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h* .text._ZN5alloc4*
  .text._ZN5alloc5* .text._ZN63* .text._ZN65* .text._ZN70* .text._ZN79_$LT$mi* .text._ZN86* .text._ZN87_$LT$m*
  .text._ZN88* .text._ZN92_$LT$mi* .text._ZN93_$LT$mi* .text._ZN94_$LT$mi* .text._ZN95_$LT$mi* .text._ZN96*
  .text._ZN97_$LT$mi* .text._ZN98* .text._ZN99* .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$6r*
  .text._ZN9hashbrown3r*)
*.minipod_apiserver_kinds-*( .text._R* .text._ZN105* .text._ZN108* .text._ZN10serde_c* .text._ZN10serde_json3*
  .text._ZN10serde_json5value2de1* .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f*
  .text._ZN113_$LT$minipod_apiserver_kinds..service..ServiceStrategy$u20$as$u20$mi* .text._ZN114* .text._ZN115*
  .text._ZN116* .text._ZN117* .text._ZN119* .text._ZN122* .text._ZN126* .text._ZN127* .text._ZN131* .text._ZN133*
  .text._ZN13minipod_proto10data_kinds1_111_$LT$impl$u20$serde_core..de..Deseriali* .text._ZN13minipod_proto2v11_86*
  .text._ZN13minipod_proto2v11_89* .text._ZN13minipod_proto2v11_9* .text._ZN16* .text._ZN17* .text._ZN181*
  .text._ZN185* .text._ZN23minipod_apiserver_kinds10d* .text._ZN23minipod_apiserver_kinds11*
  .text._ZN23minipod_apiserver_kinds12* .text._ZN23minipod_apiserver_kinds3p* .text._ZN23minipod_apiserver_kinds5*
  .text._ZN23minipod_apiserver_kinds6* .text._ZN23minipod_apiserver_kinds7k* .text._ZN23minipod_apiserver_kinds7se*
  .text._ZN23minipod_apiserver_kinds7storage1* .text._ZN23minipod_apiserver_kinds7storage7drivers1*
  .text._ZN23minipod_apiserver_kinds7storage7drivers5* .text._ZN23minipod_apiserver_kinds7storage7p*
  .text._ZN23minipod_apiserver_kinds7storage8* .text._ZN3* .text._ZN44* .text._ZN4core3f* .text._ZN4core3o*
  .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr50* .text._ZN4core3ptr52* .text._ZN4core3ptr53*
  .text._ZN4core3ptr55* .text._ZN4core3ptr58* .text._ZN4core3ptr63* .text._ZN4core3ptr64* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN5alloc11collections5btree3* .text._ZN63*
  .text._ZN65* .text._ZN67_$LT$m* .text._ZN68* .text._ZN69* .text._ZN70* .text._ZN72* .text._ZN75* .text._ZN76*
  .text._ZN79* .text._ZN81_$LT$mi* .text._ZN83* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN87* .text._ZN88_$LT$mi*
  .text._ZN88_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se*
  .text._ZN89_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.* .text._ZN8i*
  .text._ZN91_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN96* .text._ZN98* .text.u*)
*.minipod_apiserver_kubernetes-*( .text._R* .text._ZN106* .text._ZN10s* .text._ZN13minipod_proto2v11_86*
  .text._ZN13minipod_proto6* .text._ZN13minipod_proto7* .text._ZN22*
  .text._ZN28minipod_apiserver_kubernetes11node_leases10NodeLeases1*
  .text._ZN28minipod_apiserver_kubernetes11node_leases10NodeLeases3* .text._ZN28minipod_apiserver_kubernetes16*
  .text._ZN28minipod_apiserver_kubernetes4u* .text._ZN28minipod_apiserver_kubernetes5proxy6*
  .text._ZN28minipod_apiserver_kubernetes5s* .text._ZN28minipod_apiserver_kubernetes5w*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat10w*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat6*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat7*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat9* .text._ZN28minipod_apiserver_kubernetes8*
  .text._ZN28minipod_apiserver_kubernetes9r* .text._ZN3* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3*
  .text._ZN4core3ptr46* .text._ZN4core3ptr7* .text._ZN4http6* .text._ZN5alloc4* .text._ZN5b* .text._ZN61* .text._ZN63*
  .text._ZN67_$LT$m* .text._ZN68* .text._ZN69* .text._ZN83* .text._ZN88* .text._ZN8i*
  .text._ZN91_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se*)
*.minipod_apiserver_members-*( .text._ZN25minipod_apiserver_members1* .text._ZN25minipod_apiserver_members7*
  .text._ZN4core3o* .text._ZN4core3p* .text._ZN5b* .text._ZN5tokio4*)
*.minipod_apiserver_nodes-*( .text._R* .text._ZN102_$LT$m* .text._ZN104* .text._ZN115*
  .text._ZN23minipod_apiserver_nodes10v* .text._ZN23minipod_apiserver_nodes11i* .text._ZN23minipod_apiserver_nodes13*
  .text._ZN23minipod_apiserver_nodes18* .text._ZN23minipod_apiserver_nodes5* .text._ZN23minipod_apiserver_nodes6l*
  .text._ZN23minipod_apiserver_nodes6o* .text._ZN23minipod_apiserver_nodes6r* .text._ZN23minipod_apiserver_nodes7g*
  .text._ZN23minipod_apiserver_nodes7n* .text._ZN23minipod_apiserver_nodes7o* .text._ZN23minipod_apiserver_nodes7r*
  .text._ZN23minipod_apiserver_nodes7s* .text._ZN23minipod_apiserver_nodes7volumes7*
  .text._ZN23minipod_apiserver_nodes8p* .text._ZN23minipod_apiserver_nodes8r* .text._ZN23minipod_apiserver_nodes8s*
  .text._ZN3* .text._ZN45* .text._ZN4core3ptr1* .text._ZN4core3ptr46* .text._ZN4core3ptr50*
  .text._ZN4core3ptr51drop_in_place$LT$minipod_p* .text._ZN4core3ptr52* .text._ZN4core3ptr53* .text._ZN4core3ptr55*
  .text._ZN4core3ptr58* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core6* .text._ZN5alloc11collections5btree3m* .text._ZN5alloc11collections9* .text._ZN5alloc4*
  .text._ZN5prost7* .text._ZN5prost8encoding1* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5*
  .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN62* .text._ZN63* .text._ZN65_$LT$s*
  .text._ZN67_$LT$m* .text._ZN68* .text._ZN7* .text._ZN80_$LT$mi* .text._ZN83* .text._ZN88* .text._ZN89_$LT$mi*
  .text._ZN96* .text._ZN98* .text.u*)
*.minipod_apiserver_outbound-*( .text._R* .text._ZN26minipod_apiserver_outbound1* .text._ZN5alloc4* .text._ZN5b*
  .text._ZN6* .text._ZN70*)
*.minipod_apiserver_pki-*( .text._ZN1* .text._ZN2* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8* .text._ZN9*)
*.minipod_apiserver_policies-*( .text._R* .text._ZN8*)
*.minipod_apiserver_problems-*( .text._ZN102* .text._ZN103* .text._ZN104* .text._ZN106* .text._ZN108*
  .text._ZN10serde_json5value2de135_$LT$impl$u20$serde_core..de..Deserializer$u20$* .text._ZN10serde_json5value2de8*
  .text._ZN11* .text._ZN12* .text._ZN13* .text._ZN17* .text._ZN18* .text._ZN19* .text._ZN26minipod* .text._ZN3*
  .text._ZN4core3* .text._ZN4core4* .text._ZN4core5a* .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree4node12*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6r* .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections5btree8*
  .text._ZN5alloc3* .text._ZN5alloc5* .text._ZN61* .text._ZN67_$LT$m* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*.minipod_apiserver_storage-*( .text._R* .text._ZN102* .text._ZN11* .text._ZN15* .text._ZN25minipod* .text._ZN2h25f*
  .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr9*
  .text._ZN4core3s* .text._ZN4h* .text._ZN5a* .text._ZN7* .text._ZN81* .text._ZN90_$LT$mi* .text._ZN93*
  .text._ZN97_$LT$h* .text._ZN9h* .text.u*)
*.minipod_apiserver_tunnels-*( .text._ZN102* .text._ZN104* .text._ZN11* .text._ZN12* .text._ZN136* .text._ZN16*
  .text._ZN25minipod_apiserver_tunnels1* .text._ZN25minipod_apiserver_tunnels7* .text._ZN25minipod_apiserver_tunnels8*
  .text._ZN4core3ptr1* .text._ZN4core3ptr3* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr9*
  .text._ZN5alloc3* .text._ZN5alloc4* .text._ZN5prost7* .text._ZN5prost8encoding6* .text._ZN5tokio4* .text._ZN68*
  .text._ZN73* .text._ZN75_$LT$mi* .text._ZN76* .text._ZN81* .text._ZN82* .text._ZN84* .text._ZN87* .text._ZN88*
  .text._ZN90* .text._ZN91* .text._ZN9h* .text.u*)
*.minipod_apiserver_write-*( .text._ZN101*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN104* .text._ZN106*
  .text._ZN108* .text._ZN110* .text._ZN114* .text._ZN11etcd_client3* .text._ZN13* .text._ZN16minipod_identity4u*
  .text._ZN17* .text._ZN22* .text._ZN23minipod_apiserver_c* .text._ZN23minipod_apiserver_k*
  .text._ZN23minipod_apiserver_write10extensions10* .text._ZN23minipod_apiserver_write10extensions13*
  .text._ZN23minipod_apiserver_write10extensions17*
  .text._ZN23minipod_apiserver_write10extensions6custom65_$LT$impl$u20$minipod_api*
  .text._ZN23minipod_apiserver_write10extensions8policies2* .text._ZN23minipod_apiserver_write12pod_security14*
  .text._ZN23minipod_apiserver_write12pod_security17* .text._ZN23minipod_apiserver_write12pod_security18*
  .text._ZN23minipod_apiserver_write12pod_security5* .text._ZN23minipod_apiserver_write12pod_security6*
  .text._ZN23minipod_apiserver_write12pod_security8e* .text._ZN23minipod_apiserver_write5chain1*
  .text._ZN23minipod_apiserver_write5chain6c* .text._ZN23minipod_apiserver_write5chain6e*
  .text._ZN23minipod_apiserver_write5chain6t* .text._ZN23minipod_apiserver_write5chain6u*
  .text._ZN23minipod_apiserver_write5chain9* .text._ZN23minipod_apiserver_write6* .text._ZN23minipod_apiserver_write7*
  .text._ZN23minipod_apiserver_write8registry1* .text._ZN23minipod_apiserver_write8registry6c*
  .text._ZN23minipod_apiserver_write8registry6rep* .text._ZN23minipod_apiserver_write8registry8*
  .text._ZN23minipod_apiserver_write8registry9* .text._ZN23minipod_apiserver_write8res*
  .text._ZN23minipod_apiserver_write8s* .text._ZN23minipod_apiserver_write9admission10*
  .text._ZN23minipod_apiserver_write9admission11* .text._ZN23minipod_apiserver_write9admission12*
  .text._ZN23minipod_apiserver_write9admission13i* .text._ZN23minipod_apiserver_write9admission13p*
  .text._ZN23minipod_apiserver_write9admission13s* .text._ZN23minipod_apiserver_write9admission15*
  .text._ZN23minipod_apiserver_write9admission8exposure10* .text._ZN23minipod_apiserver_write9admission8exposure2*
  .text._ZN23minipod_apiserver_write9admission8exposure5* .text._ZN23minipod_apiserver_write9admission8p*
  .text._ZN23minipod_apiserver_write9admission8s* .text._ZN23minipod_apiserver_write9admission9addresses12*
  .text._ZN23minipod_apiserver_write9admission9addresses14* .text._ZN23minipod_apiserver_write9admission9addresses16*
  .text._ZN23minipod_apiserver_write9admission9addresses19* .text._ZN23minipod_apiserver_write9admission9addresses6*
  .text._ZN25* .text._ZN3* .text._ZN45* .text._ZN48* .text._ZN4core3o* .text._ZN4core3ptr104* .text._ZN4core3ptr105*
  .text._ZN4core3ptr108* .text._ZN4core3ptr109* .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13*
  .text._ZN4core3ptr14* .text._ZN4core3ptr15* .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18*
  .text._ZN4core3ptr2* .text._ZN4core3ptr4* .text._ZN4core3ptr50* .text._ZN4core3ptr54* .text._ZN4core3ptr56*
  .text._ZN4core3ptr58* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core4* .text._ZN4h* .text._ZN5alloc11collections5btree3map2* .text._ZN5alloc11collections5btree3s*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding4* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding9*
  .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task3raw7* .text._ZN5tokio7runtime4task7*
  .text._ZN5ton* .text._ZN61* .text._ZN62* .text._ZN63* .text._ZN65* .text._ZN67_$LT$a* .text._ZN67_$LT$m* .text._ZN68*
  .text._ZN70* .text._ZN72_$LT$core..pin..Pin$LT$P$GT$$u20$as$u20$core..future..future..Future$* .text._ZN72_$LT$m*
  .text._ZN73* .text._ZN75* .text._ZN76* .text._ZN79_$LT$mi* .text._ZN83* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN87* .text._ZN88*
  .text._ZN89* .text._ZN8i* .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN93* .text._ZN95_$LT$mi* .text._ZN96*
  .text._ZN97_$LT$mi* .text._ZN98* .text._ZN99_$LT$mi* .text._ZN9h* .text.u*)
*.minipod_backup-*( .text._R* .text._ZN5b* .text.unlikely._ZN5*)
*.minipod_client-*( .text._R* .text._ZN10* .text._ZN11* .text._ZN130*
  .text._ZN132_$LT$tonic..transport..channel..service..reconnect..Reconnect$LT$M$C*
  .text._ZN144_$LT$tonic..transport..channel..service..connection..MakeSendRequest* .text._ZN14minipod_client13*
  .text._ZN14minipod_client5calls48_$LT$impl$u20$minipod_client..client..Client$GT* .text._ZN14minipod_client5w*
  .text._ZN14minipod_client6c* .text._ZN14minipod_client6daemon11DaemonLogin4* .text._ZN14minipod_client7*
  .text._ZN14minipod_client9* .text._ZN15* .text._ZN16* .text._ZN2h25c* .text._ZN2h25proto10connection22*
  .text._ZN2h25proto10connection27Connection$LT$T$C$P$C$B$GT$4poll17h* .text._ZN2h25proto7streams1*
  .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6* .text._ZN2h25proto7streams7*
  .text._ZN2h25s* .text._ZN2h26* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr40*
  .text._ZN4core3ptr41* .text._ZN4core3ptr44* .text._ZN4core3ptr46* .text._ZN4core3ptr48* .text._ZN4core3ptr5*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4h*
  .text._ZN5b* .text._ZN5h* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message14merge_repeated17h* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding9btree_map1* .text._ZN5t* .text._ZN61* .text._ZN65* .text._ZN67_$LT$m* .text._ZN68*
  .text._ZN69* .text._ZN6r* .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN72* .text._ZN73_$LT$minipod_i*
  .text._ZN73_$LT$minipod_proto..v1..NodeStatus$u20$as$u20$prost..message..Message*
  .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN78* .text._ZN79* .text._ZN7t* .text._ZN80* .text._ZN83_$LT$m*
  .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN84* .text._ZN88*
  .text._ZN89* .text._ZN90* .text._ZN91* .text._ZN92*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN95* .text._ZN97*
  .text._ZN98* .text._ZN99*)
*.minipod_clock-*( .text*)
*.minipod_cluster_images-*( .text._ZN10serde_json5value3* .text._ZN20* .text._ZN210_$LT$m* .text._ZN3*
  .text._ZN5alloc11collections5btree3* .text._ZN6* .text._ZN84* .text._ZN86* .text._ZN8i* .text._ZN96* .text._ZN99*
  .text._ZN9h*)
*.minipod_columns-*( .text._ZN10serde_c*
  .text._ZN10serde_json5value2de135_$LT$impl$u20$serde_core..de..Deserializer$u20$* .text._ZN10serde_json5value2de8*
  .text._ZN10serde_json5value3* .text._ZN13* .text._ZN18* .text._ZN5alloc1* .text._ZN5alloc3* .text._ZN82* .text._ZN84*
  .text._ZN86* .text._ZN89* .text._ZN8i* .text._ZN9*)
*.minipod_component_base-*( .text._R* .text._ZN106* .text._ZN113* .text._ZN115*
  .text._ZN124_$LT$tracing_subscriber..fmt..fmt_layer..Layer$LT$S$C$N$C$E$C$W$GT$$* .text._ZN12t*
  .text._ZN130_$LT$tracing_subscriber..filter..layer_filters..Filtered$LT$L$C$F$C$* .text._ZN18*
  .text._ZN22minipod_component_base1* .text._ZN22minipod_component_base2* .text._ZN22minipod_component_base5*
  .text._ZN22minipod_component_base7* .text._ZN22minipod_component_base8* .text._ZN22minipod_component_base9telemetry4*
  .text._ZN22minipod_component_base9telemetry5* .text._ZN22minipod_component_base9telemetry9* .text._ZN3std2*
  .text._ZN3std3* .text._ZN3std4sync4o* .text._ZN3std6* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core4*
  .text._ZN4core6* .text._ZN50* .text._ZN5a* .text._ZN5b* .text._ZN5t* .text.u*)
*.minipod_compose-*( .text._R* .text._ZN68_$LT$mi* .text._ZN7* .text._ZN80_$LT$mi* .text._ZN82_$LT$mi* .text._ZN83*
  .text._ZN86_$LT$mi*)
*.minipod_compose_file-*( .text._R*)
*.minipod_controllers-*( .text._R* .text._ZN100_$LT$m* .text._ZN101_$LT$m* .text._ZN102* .text._ZN106* .text._ZN108*
  .text._ZN10s* .text._ZN111* .text._ZN114*
  .text._ZN115_$LT$core..iter..adapters..filter_map..FilterMap$LT$I$C$F$GT$$u20$as*
  .text._ZN115_$LT$core..iter..adapters..t* .text._ZN116* .text._ZN13* .text._ZN17minipod_api_types6*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$7of_json17h* .text._ZN17minipod_decisions4*
  .text._ZN19minipod_controllers10deployment1* .text._ZN19minipod_controllers10deployment4*
  .text._ZN19minipod_controllers10deployment6* .text._ZN19minipod_controllers10deployment7guarded11*
  .text._ZN19minipod_controllers10deployment7guarded12* .text._ZN19minipod_controllers10deployment7guarded14*
  .text._ZN19minipod_controllers10deployment7guarded16* .text._ZN19minipod_controllers10deployment7s*
  .text._ZN19minipod_controllers10deployment8* .text._ZN19minipod_controllers10deployment9*
  .text._ZN19minipod_controllers10wake_check1* .text._ZN19minipod_controllers11*
  .text._ZN19minipod_controllers12address_pool1* .text._ZN19minipod_controllers12s* .text._ZN19minipod_controllers14*
  .text._ZN19minipod_controllers4* .text._ZN19minipod_controllers5sleep8* .text._ZN19minipod_controllers7n*
  .text._ZN19minipod_controllers7so* .text._ZN19minipod_controllers7volumes10*
  .text._ZN19minipod_controllers7volumes11attachments8* .text._ZN19minipod_controllers7volumes11p*
  .text._ZN19minipod_controllers7volumes5* .text._ZN19minipod_controllers7volumes6*
  .text._ZN19minipod_controllers7volumes8* .text._ZN19minipod_controllers7volumes9*
  .text._ZN19minipod_controllers8cron_job4* .text._ZN19minipod_controllers8cron_job7* .text._ZN19minipod_controllers8t*
  .text._ZN19minipod_controllers8w* .text._ZN19minipod_controllers9* .text._ZN3* .text._ZN4core3o*
  .text._ZN4core3ptr100* .text._ZN4core3ptr104* .text._ZN4core3ptr107* .text._ZN4core3ptr11* .text._ZN4core3ptr12*
  .text._ZN4core3ptr13* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr70*
  .text._ZN4core3ptr71* .text._ZN4core3ptr72* .text._ZN4core3ptr73* .text._ZN4core3ptr76* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4iter6traits8iterator8Iterator8try_fold17h* .text._ZN4core4iter8*
  .text._ZN4core5slice4sort6shared9smallsort25insertion_sort_shift_left17h* .text._ZN4core6*
  .text._ZN5alloc11collections5btree3map25B* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt* .text._ZN5alloc3* .text._ZN61*
  .text._ZN63* .text._ZN64* .text._ZN65*
  .text._ZN67_$LT$alloc..vec..Vec$LT$T$C$A$GT$$u20$as$u20$core..clone..Clone$GT$5c* .text._ZN67_$LT$m* .text._ZN68*
  .text._ZN7* .text._ZN80_$LT$mi* .text._ZN81* .text._ZN83* .text._ZN85* .text._ZN86_$LT$mi* .text._ZN87* .text._ZN88*
  .text._ZN89_$LT$m* .text._ZN8i* .text._ZN90_$LT$mi* .text._ZN91* .text._ZN92_$LT$mi* .text._ZN93_$LT$mi*
  .text._ZN94_$LT$mi* .text._ZN96* .text._ZN97_$LT$mi* .text._ZN98* .text._ZN99_$LT$mi* .text.unlikely._ZN3*
  .text.unlikely._ZN5* .text.unlikely._ZN9*)
*.minipod_decisions-*( .text._R* .text._ZN102* .text._ZN108* .text._ZN10s* .text._ZN115* .text._ZN116*
  .text._ZN17minipod_api_types6* .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$7of_json17h*
  .text._ZN17minipod_decisions10* .text._ZN17minipod_decisions14s* .text._ZN17minipod_decisions4*
  .text._ZN17minipod_decisions5o* .text._ZN17minipod_decisions5quota1* .text._ZN17minipod_decisions5sleep1*
  .text._ZN17minipod_decisions5sleep6* .text._ZN17minipod_decisions5sleep7* .text._ZN17minipod_decisions5sleep8s*
  .text._ZN17minipod_decisions7c* .text._ZN17minipod_decisions7v* .text._ZN17minipod_decisions8exposure1*
  .text._ZN17minipod_decisions8exposure8* .text._ZN17minipod_decisions8policies7*
  .text._ZN17minipod_decisions8policies8Resolver11* .text._ZN17minipod_decisions8policies8Resolver12*
  .text._ZN17minipod_decisions9p* .text._ZN17minipod_decisions9t* .text._ZN3* .text._ZN4core3ptr10*
  .text._ZN4core3ptr111* .text._ZN4core3ptr117* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4j*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6r* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc3* .text._ZN61* .text._ZN65* .text._ZN67_$LT$m* .text._ZN68* .text._ZN72_$LT$mi* .text._ZN76*
  .text._ZN79* .text._ZN83* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN88_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN8i*
  .text._ZN91_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN95_$LT$mi*
  .text._ZN96_$LT$alloc..collections..btree..map..BTreeMap$LT$K$C$V$C$A$GT$$u20$as* .text.unlikely._ZN3*)
*.minipod_fs-*( .text._ZN10minipod_fs7*)
*.minipod_identity-*( .text._R* .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN105* .text._ZN106* .text._ZN108*
  .text._ZN11* .text._ZN16minipod_identity10kubeconfig10Kubeconfig1*
  .text._ZN16minipod_identity10kubeconfig10Kubeconfig4* .text._ZN16minipod_identity10kubeconfig10Kubeconfig7*
  .text._ZN16minipod_identity10kubeconfig12* .text._ZN16minipod_identity10kubeconfig5*
  .text._ZN16minipod_identity10kubeconfig7* .text._ZN16minipod_identity10kubeconfig9* .text._ZN16minipod_identity11*
  .text._ZN16minipod_identity3* .text._ZN16minipod_identity4rbac1* .text._ZN16minipod_identity4rbac4*
  .text._ZN16minipod_identity4rbac5* .text._ZN16minipod_identity4rbac6* .text._ZN16minipod_identity4rbac8*
  .text._ZN16minipod_identity4rbac9* .text._ZN16minipod_identity4u* .text._ZN16minipod_identity5token1*
  .text._ZN16minipod_identity5token6* .text._ZN16minipod_identity5token8TokenKey4*
  .text._ZN16minipod_identity5token8TokenKey8* .text._ZN16minipod_identity7* .text._ZN16minipod_identity9* .text._ZN3*
  .text._ZN44* .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core4* .text._ZN4core5slice4sort6sh* .text._ZN4core5slice4sort8* .text._ZN5a*
  .text._ZN5r* .text._ZN5t* .text._ZN5y* .text._ZN6* .text._ZN7* .text._ZN80* .text._ZN81* .text._ZN82*
  .text._ZN84_$LT$mi* .text._ZN85_$LT$mi*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN87* .text._ZN88*
  .text._ZN89* .text._ZN8i* .text._ZN9* .text.u*)
*.minipod_kube_schema-*( .text._R* .text._ZN102* .text._ZN106* .text._ZN108* .text._ZN10serde_core2*
  .text._ZN10serde_json2* .text._ZN10serde_json5value2de82*
  .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f* .text._ZN10serde_json5value3*
  .text._ZN111* .text._ZN12* .text._ZN19minipod_kube_schema10t* .text._ZN19minipod_kube_schema10validation3*
  .text._ZN19minipod_kube_schema10validation5* .text._ZN19minipod_kube_schema10validation7f*
  .text._ZN19minipod_kube_schema10validation7o* .text._ZN19minipod_kube_schema10validation7s*
  .text._ZN19minipod_kube_schema10validation8* .text._ZN19minipod_kube_schema11*
  .text._ZN19minipod_kube_schema14managed_fields1* .text._ZN19minipod_kube_schema14managed_fields3*
  .text._ZN19minipod_kube_schema17* .text._ZN19minipod_kube_schema5c* .text._ZN19minipod_kube_schema5r*
  .text._ZN19minipod_kube_schema5t* .text._ZN19minipod_kube_schema6s* .text._ZN19minipod_kube_schema8d*
  .text._ZN19minipod_kube_schema8t* .text._ZN19minipod_kube_schema9d* .text._ZN19minipod_kube_schema9g* .text._ZN3*
  .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4core4h* .text._ZN4core5slice4sort6sh*
  .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree6* .text._ZN5alloc3* .text._ZN63* .text._ZN65*
  .text._ZN68* .text._ZN7* .text._ZN80* .text._ZN81_$LT$mi* .text._ZN84_$LT$mi* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN88_$LT$mi* .text._ZN89_$LT$mi* .text._ZN8i* .text._ZN9*
  .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*.minipod_nodeagent-*( .text._R* .text._ZN5b* .text._ZN5prost8encoding6* .text._ZN61* .text._ZN65* .text._ZN67_$LT$m*
  .text._ZN68_$LT$m* .text._ZN69_$LT$minipod_proto..v1..V* .text._ZN70_$LT$minipod_proto..v1..O*
  .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN72_$LT$minipod_proto..v1..Container$u20$as$u20$prost..message..Message$*
  .text._ZN72_$LT$minipod_proto..v1..PodS* .text._ZN73_$LT$minipod_proto..v1..N* .text._ZN73_$LT$minipod_proto..v1..O*
  .text._ZN75_$LT$minipod_proto..v1..S* .text._ZN76_$LT$minipod_proto..v1..P* .text._ZN78_$LT$minipod_proto..v1..C*
  .text._ZN88_$LT$minipod_p* .text._ZN90_$LT$minipod_p*)
*.minipod_nodeagent_dns-*( .text._R* .text._ZN5prost8encoding6*
  .text._ZN76_$LT$minipod_proto..v1..PolicyChanges$u20$as$u20$prost..message..Mess*)
*.minipod_nodeagent_gateway-*( .text._R* .text._ZN4core4* .text._ZN4http6header4* .text._ZN5b* .text.unlikely._ZN5*)
*.minipod_nodeagent_image-*( .text._R* .text._ZN5b* .text.unlikely._ZN5*)
*.minipod_nodeagent_logs-*( .text._R* .text.u*)
*.minipod_nodeagent_network-*( .text._R* .text._ZN5alloc7*)
*.minipod_nodeagent_seccomp-*( .text._R*)
*.minipod_nodeagent_storage-*( .text._ZN5b*)
*.minipod_podshim-*( .text._R*)
*.minipod_proto-*( .text._R* .text._ZN102* .text._ZN104* .text._ZN106_$LT$c* .text._ZN108* .text._ZN10serde_c*
  .text._ZN10serde_json2* .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f*
  .text._ZN10serde_json5value3* .text._ZN11* .text._ZN13minipod_proto10c* .text._ZN13minipod_proto10data_kinds1*
  .text._ZN13minipod_proto10e* .text._ZN13minipod_proto10r* .text._ZN13minipod_proto10s* .text._ZN13minipod_proto11*
  .text._ZN13minipod_proto12s* .text._ZN13minipod_proto12t* .text._ZN13minipod_proto13e* .text._ZN13minipod_proto19*
  .text._ZN13minipod_proto2v11_86* .text._ZN13minipod_proto2v11_87* .text._ZN13minipod_proto2v11_96*
  .text._ZN13minipod_proto2v11_97* .text._ZN13minipod_proto4c* .text._ZN13minipod_proto4f*
  .text._ZN13minipod_proto4json1* .text._ZN13minipod_proto4json9* .text._ZN13minipod_proto5k*
  .text._ZN13minipod_proto5n* .text._ZN13minipod_proto5rules5* .text._ZN13minipod_proto5rules9*
  .text._ZN13minipod_proto5sleep7* .text._ZN13minipod_proto5sleep8S* .text._ZN13minipod_proto6b*
  .text._ZN13minipod_proto6c* .text._ZN13minipod_proto6resize10* .text._ZN13minipod_proto6resize13*
  .text._ZN13minipod_proto6resize16* .text._ZN13minipod_proto6resize17* .text._ZN13minipod_proto6resize7*
  .text._ZN13minipod_proto6s* .text._ZN13minipod_proto7h* .text._ZN13minipod_proto7objects3*
  .text._ZN13minipod_proto7objects4* .text._ZN13minipod_proto7objects8* .text._ZN13minipod_proto7p*
  .text._ZN13minipod_proto8a* .text._ZN13minipod_proto8d* .text._ZN13minipod_proto8manifest1*
  .text._ZN13minipod_proto8manifest2* .text._ZN13minipod_proto8manifest4t* .text._ZN13minipod_proto8manifest4y*
  .text._ZN13minipod_proto8manifest5* .text._ZN13minipod_proto8manifest6* .text._ZN13minipod_proto8manifest8*
  .text._ZN13minipod_proto8manifest9* .text._ZN13minipod_proto8policies9PolicySet8* .text._ZN13minipod_proto8q*
  .text._ZN13minipod_proto8r* .text._ZN13minipod_proto8se* .text._ZN13minipod_proto8validate1*
  .text._ZN13minipod_proto8validate3* .text._ZN13minipod_proto8validate4* .text._ZN13minipod_proto8validate5*
  .text._ZN13minipod_proto8validate6c* .text._ZN13minipod_proto8validate6u* .text._ZN13minipod_proto8validate6v*
  .text._ZN13minipod_proto8validate7* .text._ZN13minipod_proto8validate8* .text._ZN13minipod_proto8validate9*
  .text._ZN13minipod_proto9d* .text._ZN13minipod_proto9n* .text._ZN13minipod_proto9r*
  .text._ZN13saphyr_parser6parser15Parser$LT$T$GT$1* .text._ZN13saphyr_parser6parser15Parser$LT$T$GT$2*
  .text._ZN13saphyr_parser6parser15Parser$LT$T$GT$9* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$10*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$11* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$12*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$14* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$17*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$18fetch_p* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$18s*
  .text._ZN17* .text._ZN180* .text._ZN181* .text._ZN182_$LT$minipod_proto..v* .text._ZN183* .text._ZN184*
  .text._ZN193_$LT$minipod_proto..h* .text._ZN44* .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr48*
  .text._ZN4core3ptr54* .text._ZN4core3ptr56* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr9*
  .text._ZN4core3s* .text._ZN4core4iter6traits8iterator8Iterator4* .text._ZN4core4iter6traits8iterator8Iterator8f*
  .text._ZN4core4iter8* .text._ZN4core5slice4sort6shared9smallsort11* .text._ZN59*
  .text._ZN5alloc11collections5btree3f* .text._ZN5alloc11collections5btree3m* .text._ZN5alloc11collections5btree3s*
  .text._ZN5alloc11collections9* .text._ZN5alloc3* .text._ZN5b* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding7message14merge_repeated17h* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN61* .text._ZN63* .text._ZN65* .text._ZN67*
  .text._ZN68* .text._ZN69* .text._ZN70* .text._ZN71_$LT$minipod_proto..k* .text._ZN72* .text._ZN73* .text._ZN75*
  .text._ZN76* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN80* .text._ZN81* .text._ZN82_$LT$minipod_proto..h*
  .text._ZN83* .text._ZN84* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN88* .text._ZN89_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.* .text._ZN8i*
  .text._ZN90* .text._ZN93* .text._ZN96* .text._ZN98* .text._ZN9h* .text.unlikely._ZN5* .text.unlikely._ZN9*)
*.minipod_routing-*( .text._R* .text._ZN15minipod_routing11* .text._ZN15minipod_routing5c*
  .text._ZN5alloc11collections5btree3*)
*.minipod_scheduler-*( .text._R* .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN108* .text._ZN115*
  .text._ZN12clap_builder4* .text._ZN12clap_builder6* .text._ZN13*
  .text._ZN140_$LT$clap_builder..builder..value_parser..RangedI* .text._ZN14minipod_client1*
  .text._ZN14minipod_client5cache14* .text._ZN14minipod_client5cache15De*
  .text._ZN14minipod_client5cache15Driver$LT$K$GT$3* .text._ZN14minipod_client5cache19*
  .text._ZN14minipod_client5cache7* .text._ZN14minipod_client6* .text._ZN17minipod_scheduler1*
  .text._ZN17minipod_scheduler3r* .text._ZN17minipod_scheduler4plan1* .text._ZN17minipod_scheduler4plan4c*
  .text._ZN17minipod_scheduler4plan5* .text._ZN17minipod_scheduler4plan6d* .text._ZN17minipod_scheduler4plan7planner1*
  .text._ZN17minipod_scheduler4plan7planner4gang59_$LT$impl$u20$minipod_scheduler.*
  .text._ZN17minipod_scheduler4plan7planner7*
  .text._ZN17minipod_scheduler4plan7preempt53_$LT$impl$u20$minipod_scheduler..plan*
  .text._ZN17minipod_scheduler4plan8s* .text._ZN17minipod_scheduler4plan8t* .text._ZN17minipod_scheduler4plan9*
  .text._ZN17minipod_scheduler6c* .text._ZN17minipod_scheduler7* .text._ZN22minipod_component_base8* .text._ZN3*
  .text._ZN4core3ops8function6FnOnce9call_once17h* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4h* .text._ZN5alloc11collections5btree3map2*
  .text._ZN5alloc11collections5btree3map5entry28* .text._ZN5alloc11collections5btree3map5entry3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt* .text._ZN5alloc3* .text._ZN5alloc4*
  .text._ZN5b* .text._ZN5prost8encoding6* .text._ZN5tokio4* .text._ZN5tokio7runtime4task3raw1*
  .text._ZN5tokio7runtime4task3raw21drop_join_handle_slow17h* .text._ZN5tokio7runtime4task3raw4poll17h*
  .text._ZN5tokio7runtime4task3raw7* .text._ZN5tokio7runtime4task3raw8* .text._ZN5tokio7runtime4task4*
  .text._ZN5tokio7runtime4task7harness1* .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h*
  .text._ZN5ton* .text._ZN63* .text._ZN65* .text._ZN67* .text._ZN68* .text._ZN73_$LT$P* .text._ZN74*
  .text._ZN75_$LT$F$u20$as$u20$clap_builder..builder..value_parser..TypedValuePars* .text._ZN78* .text._ZN79*
  .text._ZN80* .text._ZN81* .text._ZN82* .text._ZN83_$LT$m*
  .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN85_$LT$mi*
  .text._ZN89_$LT$t* .text._ZN90* .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as*
  .text._ZN93_$LT$mi* .text._ZN94* .text._ZN95_$LT$mi* .text._ZN96* .text._ZN98* .text._ZN9h* .text.unlikely._ZN3*
  .text.unlikely._ZN5* .text.unlikely._ZN7* .text.unlikely._ZN8*
  .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*.minipod_socket_owner-*( .text._R* .text._ZN1* .text._ZN2* .text._ZN4c*)
*.minipod_spdy-*( .text*)
*.minipod_store-*( .text._R* .text._ZN106_$LT$c* .text._ZN108_$LT$c* .text._ZN108_$LT$f* .text._ZN108_$LT$t*
  .text._ZN111* .text._ZN112* .text._ZN115_$LT$m* .text._ZN11e* .text._ZN125* .text._ZN126* .text._ZN132_$LT$m*
  .text._ZN134* .text._ZN13minipod_store1* .text._ZN13minipod_store3wal1* .text._ZN13minipod_store3wal3Wal1*
  .text._ZN13minipod_store3wal3Wal6* .text._ZN13minipod_store3wal6* .text._ZN13minipod_store3wal7*
  .text._ZN13minipod_store4d* .text._ZN13minipod_store4mvcc3* .text._ZN13minipod_store4mvcc5*
  .text._ZN13minipod_store4mvcc7v* .text._ZN13minipod_store4mvcc8* .text._ZN13minipod_store4peer5*
  .text._ZN13minipod_store4w* .text._ZN13minipod_store5l* .text._ZN13minipod_store5s* .text._ZN13minipod_store5w*
  .text._ZN13minipod_store6* .text._ZN13minipod_store7etcdapi1* .text._ZN13minipod_store7etcdapi2*
  .text._ZN13minipod_store7etcdapi5* .text._ZN13minipod_store7etcdapi8services58_$LT$impl$u20$minipod_store..etcdapi.*
  .text._ZN13minipod_store7m* .text._ZN13minipod_store7rec* .text._ZN13minipod_store7replica1*
  .text._ZN13minipod_store7replica3* .text._ZN13minipod_store7replica4c* .text._ZN13minipod_store7replica4open9*
  .text._ZN13minipod_store7replica5i* .text._ZN13minipod_store7replica5r*
  .text._ZN13minipod_store7replica7members10Membership4* .text._ZN13minipod_store7replica7p*
  .text._ZN13minipod_store7replica8* .text._ZN13minipod_store7service12* .text._ZN13minipod_store7service2*
  .text._ZN13minipod_store7service4* .text._ZN13minipod_store7service5Store1* .text._ZN13minipod_store7service5Store6*
  .text._ZN13minipod_store7service5Store7* .text._ZN13minipod_store7service6* .text._ZN13minipod_store8*
  .text._ZN13minipod_store9bootstrap10* .text._ZN13minipod_store9bootstrap17* .text._ZN13minipod_store9bootstrap20*
  .text._ZN156_$LT$etcd_client..rpc..pb..etcdserverpb..cluster_server..ClusterServ*
  .text._ZN164_$LT$etcd_client..rpc..pb..etcdserverpb..maintenance_server..Mainten* .text._ZN168* .text._ZN189_$LT$m*
  .text._ZN30* .text._ZN3std3* .text._ZN3std4sync4o* .text._ZN42_$LT$$RF$T$u20$as$u20$core..fmt..Debug$GT$3fmt17h*
  .text._ZN4a* .text._ZN4core3o* .text._ZN4core3ptr10* .text._ZN4core3ptr11* .text._ZN4core3ptr12*
  .text._ZN4core3ptr13* .text._ZN4core3ptr14* .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18*
  .text._ZN4core3ptr19* .text._ZN4core3ptr21* .text._ZN4core3ptr22* .text._ZN4core3ptr23* .text._ZN4core3ptr24*
  .text._ZN4core3ptr25* .text._ZN4core3ptr28* .text._ZN4core3ptr30* .text._ZN4core3ptr33* .text._ZN4core3ptr40*
  .text._ZN4core3ptr41* .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr44* .text._ZN4core3ptr46*
  .text._ZN4core3ptr47* .text._ZN4core3ptr50* .text._ZN4core3ptr51* .text._ZN4core3ptr53* .text._ZN4core3ptr57*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s*
  .text._ZN4core4* .text._ZN4h* .text._ZN4raft4raft13Raft$LT$T$GT$12* .text._ZN4raft4raft13Raft$LT$T$GT$2*
  .text._ZN4raft4raft13Raft$LT$T$GT$4* .text._ZN4raft8*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6insert17h*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6r* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections9* .text._ZN5alloc4*
  .text._ZN5prost7message7Message6* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6* .text._ZN5prost8encoding7*
  .text._ZN5tokio4* .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task3raw7*
  .text._ZN5tokio7runtime4task3raw8* .text._ZN5tokio7runtime4task4*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h* .text._ZN5tonic5*
  .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$12map_response17h* .text._ZN65* .text._ZN67* .text._ZN69* .text._ZN70*
  .text._ZN71_$LT$mi* .text._ZN72_$LT$mi* .text._ZN73* .text._ZN74* .text._ZN75_$LT$m*
  .text._ZN76_$LT$minipod_store..a* .text._ZN76_$LT$minipod_store..l* .text._ZN76_$LT$minipod_store..pe*
  .text._ZN77_$LT$minipod_store..a* .text._ZN77_$LT$minipod_store..w* .text._ZN78* .text._ZN79* .text._ZN7m*
  .text._ZN80* .text._ZN81* .text._ZN82_$LT$mi*
  .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN84_$LT$minipod_store..w*
  .text._ZN85_$LT$m* .text._ZN86_$LT$m* .text._ZN87_$LT$mi* .text._ZN87_$LT$tr* .text._ZN89* .text._ZN90* .text._ZN91*
  .text._ZN92_$LT$mi* .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as*
  .text._ZN94_$LT$mi* .text._ZN96* .text._ZN98*
  .text._ZN99_$LT$tower..util..map_future..MapFuture$LT$S$C$F$GT$$u20$as$u20$tower* .text._ZN9c* .text._ZN9h*
  .text.unlikely._ZN13minipod_store4* .text.unlikely._ZN3* .text.unlikely._ZN5* .text.unlikely._ZN8*
  .text.unlikely._ZN9*)
*.minipod_volume_binding-*( .text._ZN22minipod_volume_binding3fit4* .text._ZN22minipod_volume_binding5*
  .text._ZN22minipod_volume_binding6* .text._ZN22minipod_volume_binding9* .text._ZN4core3*
  .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN6* .text._ZN7* .text._ZN80_$LT$mi* .text._ZN9*)
*.mio-*( .text*)
*.netlink_packet_route-*( .text._ZN5*)
*.netlink_packet_sock_diag-*( .text._ZN1*)
*.netlink_sys-*( .text*)
*.nix-*( .text*)
*.nu_ansi_term-*( .text*)
*.num_bigint-*( .text*)
*.oid_registry-*( .text*)
*.once_cell-*( .text*)
*.opentelemetry-*( .text._R*)
*.opentelemetry_sdk-*( .text._R* .text._ZN3std6* .text._ZN5* .text._ZN8*)
*.pem-*( .text*)
*.percent_encoding-*( .text*)
*.raft-*( .text._ZN1* .text._ZN4c* .text._ZN4raft1* .text._ZN4raft4* .text._ZN4raft6* .text._ZN4raft7* .text._ZN4raft9*
  .text._ZN8* .text._ZN9*)
*.raft_proto-*( .text._ZN1* .text._ZN3* .text._ZN8*)
*.rand-*( .text*)
*.rand_chacha-*( .text*)
*.rcgen-*( .text._ZN1* .text._ZN3* .text._ZN4* .text._ZN52* .text._ZN5a* .text._ZN5r* .text._ZN5yasna6writer1*
  .text._ZN5yasna6writer9DERWriter11with_length17h* .text._ZN5yasna6writer9DERWriter2*
  .text._ZN5yasna6writer9DERWriter9* .text._ZN6* .text._ZN7* .text._ZN9* .text.u*)
*.regex_automata-*( .text.unlikely._ZN5*)
*.regex_syntax-*( .text._R*)
*.ring-*( .text._ZN1* .text._ZN4c* .text._ZN4ring2ec1* .text._ZN4ring2ec7* .text._ZN4ring2i* .text._ZN4ring4*
  .text._ZN4ring5* .text._ZN4ring6* .text._ZN9* .text.unlikely._ZN4ring8*)
*.rustls-*( .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN105* .text._ZN107* .text._ZN108* .text._ZN11*
  .text._ZN122* .text._ZN141* .text._ZN142_$LT$rustls..c* .text._ZN142_$LT$rustls..s* .text._ZN145* .text._ZN151*
  .text._ZN152* .text._ZN153* .text._ZN154* .text._ZN16* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr4*
  .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core4* .text._ZN4core5slice4sort6* .text._ZN4core5slice4sort8* .text._ZN5a* .text._ZN69* .text._ZN6rustls1*
  .text._ZN6rustls4* .text._ZN6rustls5e* .text._ZN6rustls5tls1312key_schedule11*
  .text._ZN6rustls5tls1312key_schedule16* .text._ZN6rustls5tls1312key_schedule2* .text._ZN6rustls6client1*
  .text._ZN6rustls6client2* .text._ZN6rustls6client5tls13* .text._ZN6rustls6client6* .text._ZN6rustls6client7*
  .text._ZN6rustls6cr* .text._ZN6rustls6server11server_conn103* .text._ZN6rustls6server2* .text._ZN6rustls6server5h*
  .text._ZN6rustls6server5tls13* .text._ZN6rustls6server7* .text._ZN6rustls6v* .text._ZN6rustls6w* .text._ZN6rustls7*
  .text._ZN6w* .text._ZN71* .text._ZN74* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN81* .text._ZN82* .text._ZN83*
  .text._ZN84* .text._ZN85* .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN90* .text._ZN91* .text._ZN93* .text._ZN95*
  .text._ZN96* .text._ZN97* .text._ZN98* .text._ZN9h*)
*.rustls_native_certs-*( .text._R*)
*.rustls_pki_types-*( .text._ZN1* .text._ZN9*)
*.saphyr_parser-*( .text*)
*.serde_json-*( .text._ZN100* .text._ZN10serde_json3* .text._ZN10serde_json4* .text._ZN10serde_json5* .text._ZN5*
  .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*.sha2-*( .text*)
*.signal_hook_registry-*( .text*)
*.std-*( .text._RINvMN* .text._RINvMs5* .text._RINvMs_* .text._RINvNtCsgEmfK2I1SDS_4core3ptr13drop_in_placeN*
  .text._RINvNtCsj* .text._RINvNtNtNtNtCsj* .text._RINvNv* .text._RNC* .text._RNvMNtC*
  .text._RNvMNtNtNtNtCsjrHSEGnQ3l9_3std3sys3* .text._RNvMNtNtNtNtCsjrHSEGnQ3l9_3std3sys4* .text._RNvMs0*
  .text._RNvMs16* .text._RNvMs2* .text._RNvMs3* .text._RNvMs5* .text._RNvMs8* .text._RNvMsF* .text._RNvMs_NtNtC*
  .text._RNvMsi_NtNtNtCsj* .text._RNvMsl* .text._RNvMsn* .text._RNvMsr* .text._RNvNtC* .text._RNvNtNtC*
  .text._RNvNtNtNtC* .text._RNvNtNtNtNtCsjrHSEGnQ3l9_3std3* .text._RNvNtNtNtNtN* .text._RNvNv* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs7* .text._RNvXs9* .text._RNvXsZ* .text._RNvXs_* .text._RNvXsb*
  .text._RNvXsc* .text._RNvXsf* .text._RNvXsi* .text._RNvXsj* .text._RNvXsp* .text._RNvXst* .text._RNvY*
  .text.unlikely._RINvMNtNtCsj* .text.unlikely._RINvN* .text.unlikely._RN*)
*.std_detect-*( .text*)
*.tokio-*( .text._R* .text._ZN2* .text._ZN3* .text._ZN4* .text._ZN5a* .text._ZN5tokio2* .text._ZN5tokio3*
  .text._ZN5tokio4* .text._ZN5tokio6* .text._ZN5tokio7p* .text._ZN5tokio7runtime2* .text._ZN5tokio7runtime4p*
  .text._ZN5tokio7runtime4task3* .text._ZN5tokio7runtime4task4* .text._ZN5tokio7runtime4task5*
  .text._ZN5tokio7runtime4task7* .text._ZN5tokio7runtime4ti* .text._ZN5tokio7runtime6* .text._ZN5tokio7runtime7*
  .text._ZN5tokio7runtime8* .text._ZN5tokio7runtime9* .text._ZN6* .text._ZN74* .text._ZN77* .text._ZN79* .text._ZN8*
  .text._ZN9* .text.u*)
*.tokio_util-*( .text*)
*.tonic-*( .text._R* .text._ZN10t* .text._ZN12* .text._ZN132_$LT$tonic..transport..channel..C* .text._ZN15*
  .text._ZN17* .text._ZN44* .text._ZN4a* .text._ZN4core3o* .text._ZN4core3ptr12* .text._ZN4core3ptr2*
  .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4h* .text._ZN58* .text._ZN5a* .text._ZN5b*
  .text._ZN5tok* .text._ZN5tonic5* .text._ZN5tonic6* .text._ZN5tonic7* .text._ZN5tonic8*
  .text._ZN5tonic9transport7channel8endpoint8Endpoint6* .text._ZN5tonic9transport7channel8endpoint8Endpoint7*
  .text._ZN5tonic9transport7s* .text._ZN60* .text._ZN68* .text._ZN7* .text._ZN83* .text._ZN85* .text._ZN87*
  .text._ZN90* .text._ZN93* .text._ZN9h* .text.u*)
*.tonic_health-*( .text*)
*.tonic_reflection-*( .text._ZN1* .text._ZN3* .text._ZN4* .text._ZN5a* .text._ZN5b* .text._ZN5prost7*
  .text._ZN5prost8encoding10m* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding9* .text._ZN7*
  .text._ZN81* .text._ZN82* .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN89* .text._ZN9* .text.u*)
*.tracing-*( .text*)
*.tracing_core-*( .text*)
*.tracing_log-*( .text*)
*.tracing_subscriber-*( .text._ZN10* .text._ZN11* .text._ZN18* .text._ZN80* .text._ZN88* .text._ZN90* .text._ZN92*
  .text._ZN94* .text._ZN98*)
*.tungstenite-*( .text._ZN5*)
*.url-*( .text._R* .text._ZN3url1* .text._ZN3url4* .text._ZN3url6parser1* .text._ZN3url6parser6Parser10*
  .text._ZN3url6parser6Parser12* .text._ZN3url6parser6Parser16* .text._ZN3url6parser6Parser18*
  .text._ZN3url6parser6Parser2* .text._ZN4* .text._ZN6* .text._ZN7*)
*.uuid-*( .text*)
*.webpki-*( .text._ZN1* .text._ZN45* .text._ZN4c* .text._ZN5* .text._ZN6webpki1* .text._ZN6webpki3d* .text._ZN6webpki4*
  .text._ZN7* .text._ZN9*)
*.x509_parser-*( .text._ZN10* .text._ZN111* .text._ZN112* .text._ZN116* .text._ZN11x509_parser10extensions1*
  .text._ZN11x509_parser10extensions2* .text._ZN11x509_parser10extensions6parser1*
  .text._ZN11x509_parser10extensions6parser2* .text._ZN11x509_parser10extensions6parser3* .text._ZN11x509_parser11*
  .text._ZN11x509_parser4* .text._ZN11x509_parser7* .text._ZN12* .text._ZN15* .text._ZN18* .text._ZN3* .text._ZN4*
  .text._ZN5* .text._ZN60_$LT$F$u20$as$u20$nom..internal..Parser$LT$I$C$O$C$E$GT$$GT$5parse17h* .text._ZN66*
  .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*.xmlparser-*( .text._R*)
*.yasna-*( .text*)
*(.text .text.*)
} }
