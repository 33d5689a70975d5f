/* Made by `cargo xtask code-order`; docs/design/code-order.md has the reasons. Each entry has a crate, and the
   beginnings of the names of its functions that run in a quiet cluster. A pattern without a match does no harm. */
/* Bytes of code in the profiled binary, in all and ordered: 60227491 24379574 */
OVERWRITE_SECTIONS { .text : {
minipod_code_start = .;
*libaddr2line-*( .text*)
*liballoc-*( .text*)
*libantlr4rust-*( .text._ZN10antlr4rust14* .text._ZN3* .text._ZN4* .text._ZN5* .text._ZN8*)
*libasn1_rs-*( .text*)
*libatomic_waker-*( .text*)
*libaxum-*( .text*)
*libbase64-*( .text*)
*libbytes-*( .text*)
*libcel-*( .text._ZN5alloc3*)
*libchacha20-*( .text*)
*libclap_builder-*( .text._ZN102* .text._ZN104* .text._ZN11* .text._ZN123* .text._ZN126* .text._ZN128* .text._ZN129*
  .text._ZN12clap_builder4* .text._ZN12clap_builder6p* .text._ZN12clap_builder7builder1*
  .text._ZN12clap_builder7builder3* .text._ZN12clap_builder7builder6* .text._ZN12clap_builder7builder7*
  .text._ZN12clap_builder7m* .text._ZN13* .text._ZN15* .text._ZN4* .text._ZN53* .text._ZN5alloc3v* .text._ZN5alloc7*
  .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9*)
*libclap_complete-*( .text._R* .text._ZN5*)
*libclap_lex-*( .text*)
*libclap_mangen-*( .text._R* .text._ZN3* .text._ZN4core3* .text._ZN5*)
*libcore-*( .text._RNC* .text._RNvMN* .text._RNvMs0* .text._RNvMs3* .text._RNvMs5* .text._RNvMs9* .text._RNvMsa*
  .text._RNvMsf* .text._RNvMsu* .text._RNvNtC* .text._RNvNtNtC* .text._RNvNv* .text._RNvXN* .text._RNvXs0*
  .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8*
  .text._RNvXs9* .text._RNvXsX* .text._RNvXs_* .text._RNvXsa* .text._RNvXsd* .text._RNvXse* .text._RNvXsh*
  .text._RNvXsi* .text._RNvXsj* .text._RNvXsu*)
*libcrc32fast-*( .text*)
*libcurve25519_dalek-*( .text._ZN6*)
*libdata_encoding-*( .text._ZN13data_encoding14decode_pad_mut17h* .text._ZN13data_encoding15decode_base_mut17h*
  .text._ZN13data_encoding8Encoding10d* .text._ZN13data_encoding8Encoding6*)
*libder_parser-*( .text*)
*liberrno-*( .text*)
*libetcd_client-*( .text*)
*libfastrand-*( .text*)
*libform_urlencoded-*( .text*)
*libfutures_core-*( .text*)
*libgetrandom-*( .text*)
*libgimli-*( .text*)
*libh2-*( .text._R* .text._ZN2h25c* .text._ZN2h25f* .text._ZN2h25h* .text._ZN2h25proto4* .text._ZN2h25proto7g*
  .text._ZN2h25proto7streams1* .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6*
  .text._ZN2h25proto7streams7* .text._ZN2h25proto9* .text._ZN2h25s* .text._ZN2h26* .text._ZN3* .text._ZN4* .text._ZN5*
  .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*libhickory_proto-*( .text._ZN5* .text._ZN8* .text.u*)
*libhttp-*( .text._R* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8* .text.u*)
*libhttpdate-*( .text*)
*libhyper-*( .text._ZN3* .text._ZN4c* .text._ZN4http6header3map18H* .text._ZN4http6header3map2* .text._ZN4http6header4*
  .text._ZN58* .text._ZN5a* .text._ZN5b* .text._ZN5hyper4* .text._ZN5hyper5* .text._ZN5hyper6* .text._ZN5hyper7*
  .text._ZN6* .text._ZN85_$LT$hyper..proto..h1..d*
  .text._ZN85_$LT$hyper..proto..h1..role..Server$u20$as$u20$hyper..proto..h1..Http* .text.unlikely._ZN3*)
*libhyper_util-*( .text._R* .text._ZN5* .text._ZN7* .text._ZN8*)
*libidna-*( .text._ZN4idna2* .text._ZN4idna5uts465*)
*libipnet-*( .text._ZN5*)
*libitoa-*( .text*)
*libjiff-*( .text._ZN3*)
*libjiff_core-*( .text.u*)
*libjson_patch-*( .text._ZN6*)
*libjsonptr-*( .text*)
*libkube_cel-*( .text._R* .text._ZN4core4*)
*liblettre-*( .text._R* .text._ZN4core3ptr10* .text._ZN4core3ptr11*)
*liblibmimalloc_sys-*( .text.__* .text._mi_a* .text._mi_b* .text._mi_c* .text._mi_d* .text._mi_g* .text._mi_i*
  .text._mi_m* .text._mi_o* .text._mi_p* .text._mi_r* .text._mi_s* .text._mi_t* .text._mi_v* .text.c* .text.e*
  .text.mi_a* .text.mi_b* .text.mi_c* .text.mi_f* .text.mi_g* .text.mi_h* .text.mi_m* .text.mi_o* .text.mi_p*
  .text.mi_r* .text.mi_s* .text.mi_t* .text.mi_z* .text.s*)
*liblog-*( .text*)
*liblz4_flex-*( .text*)
*libmatchit-*( .text*)
*libmemchr-*( .text._ZN6memchr4arch6x86_644* .text._ZN6memchr4arch6x86_646*)
*libminictl-*( .text._R* .text._ZN13minipod_proto10* .text._ZN3std2io5* .text._ZN4h* .text._ZN5b*
  .text._ZN5prost8encoding6* .text._ZN61* .text._ZN63_$LT$s* .text._ZN64* .text._ZN65* .text._ZN66* .text._ZN67_$LT$m*
  .text._ZN69_$LT$minip* .text._ZN70_$LT$minipod_p* .text._ZN71* .text._ZN72_$LT$minipod_d*
  .text._ZN72_$LT$minipod_proto..v1..C* .text._ZN72_$LT$minipod_proto..v1..I* .text._ZN72_$LT$minipod_proto..v1..P*
  .text._ZN73_$LT$minipod_proto..v1..N* .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN74_$LT$minipod_proto..v1..V*
  .text._ZN75_$LT$minipod_proto..v1..E* .text._ZN75_$LT$minipod_proto..v1..P* .text._ZN76_$LT$minipod_proto..v1..H*
  .text._ZN76_$LT$minipod_proto..v1..N* .text._ZN77_$LT$minipod_proto..v1..C* .text._ZN77_$LT$minipod_proto..v1..N*
  .text._ZN78_$LT$minipod_proto..v1..C* .text._ZN78_$LT$minipod_proto..v1..O* .text._ZN79* .text._ZN80_$LT$minip*
  .text._ZN81_$LT$minipod_proto..v1..P* .text._ZN84_$LT$minip* .text._ZN85* .text._ZN88_$LT$minip*
  .text._ZN90_$LT$minip* .text._ZN98_$LT$serde_json..value..de..BorrowedCowStrDeserializer$u20$as$u20$ser*)
*libminictl_machine-*( .text._R* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$15* .text._ZN6* .text._ZN79*)
*libminipod_api_types-*( .text._ZN100* .text._ZN101*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN102_$LT$m* .text._ZN103*
  .text._ZN104* .text._ZN105* .text._ZN106* .text._ZN107* .text._ZN108* .text._ZN10serde_c*
  .text._ZN10serde_json5value2de13* .text._ZN10serde_json5value2de15* .text._ZN10serde_json5value2de8*
  .text._ZN10serde_json5value5* .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_*
  .text._ZN111_$LT$m* .text._ZN112* .text._ZN113* .text._ZN116* .text._ZN117* .text._ZN118* .text._ZN12* .text._ZN13*
  .text._ZN17minipod_api_types11* .text._ZN17minipod_api_types12* .text._ZN17minipod_api_types13*
  .text._ZN17minipod_api_types15revision_r* .text._ZN17minipod_api_types15ro* .text._ZN17minipod_api_types15s*
  .text._ZN17minipod_api_types5* .text._ZN17minipod_api_types6*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$1*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$2*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$7* .text._ZN17minipod_api_types7n*
  .text._ZN17minipod_api_types7s* .text._ZN17minipod_api_types8* .text._ZN17minipod_api_types9* .text._ZN18*
  .text._ZN19* .text._ZN3* .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6*
  .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core6* .text._ZN59*
  .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree4node1*
  .text._ZN5alloc11collections5btree4node21* .text._ZN5alloc11collections5btree4node29*
  .text._ZN5alloc11collections5btree6* .text._ZN5alloc11collections5btree8* .text._ZN5alloc3s*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$11*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$6* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc5* .text._ZN6*
  .text._ZN7* .text._ZN80_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$minipod_api_types..value..Js* .text._ZN80_$LT$s*
  .text._ZN82* .text._ZN83* .text._ZN85_$LT$c* .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN8i* .text._ZN90*
  .text._ZN92* .text._ZN93* .text._ZN94* .text._ZN95* .text._ZN96* .text._ZN97* .text._ZN98_$LT$a* .text._ZN98_$LT$m*
  .text._ZN98_$LT$s* .text._ZN99* .text._ZN9h* .text.u*)
*libminipod_apiserver-*( .text._R* .text._ZN100* .text._ZN101*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN102_$LT$f*
  .text._ZN102_$LT$h* .text._ZN102_$LT$m* .text._ZN102_$LT$t*
  .text._ZN103_$LT$alloc..vec..into_iter..IntoIter$LT$T$C$A$GT$$u20$as$u20$core..i* .text._ZN103_$LT$f*
  .text._ZN103_$LT$h* .text._ZN103_$LT$m* .text._ZN103_$LT$t* .text._ZN104_$LT$c* .text._ZN104_$LT$f*
  .text._ZN104_$LT$h* .text._ZN104_$LT$m* .text._ZN104_$LT$t* .text._ZN105* .text._ZN106* .text._ZN107* .text._ZN108*
  .text._ZN109* .text._ZN10h* .text._ZN10r* .text._ZN10serde_c* .text._ZN10serde_json2* .text._ZN10serde_json5value8*
  .text._ZN10t* .text._ZN110* .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_*
  .text._ZN112* .text._ZN113* .text._ZN114* .text._ZN115* .text._ZN116*
  .text._ZN117_$LT$futures_util..stream..futures_unordered..FuturesUnordered$LT$Fu* .text._ZN119* .text._ZN11e*
  .text._ZN120* .text._ZN121* .text._ZN122* .text._ZN125* .text._ZN126* .text._ZN127* .text._ZN128* .text._ZN129*
  .text._ZN12c* .text._ZN12futures_t* .text._ZN12futures_util6f* .text._ZN12futures_util6stream17futures_unordered1*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$1*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$3*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$4*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$6*
  .text._ZN12futures_util6stream17futures_unordered4* .text._ZN12futures_util6stream6* .text._ZN12t* .text._ZN131*
  .text._ZN133* .text._ZN134* .text._ZN135* .text._ZN136* .text._ZN137_$LT$a* .text._ZN137_$LT$f*
  .text._ZN137_$LT$minipod_a* .text._ZN137_$LT$minipod_proto..v1..images_server..ImagesServer$LT$T$GT$$u20$as$*
  .text._ZN139_$LT$minipod_a* .text._ZN13minipod_proto2v112* .text._ZN13minipod_proto2v113*
  .text._ZN13minipod_proto2v114* .text._ZN13minipod_proto2v115* .text._ZN13minipod_proto2v116*
  .text._ZN13minipod_proto2v117* .text._ZN13minipod_proto2v118* .text._ZN13minipod_proto6* .text._ZN13minipod_proto9*
  .text._ZN13minipod_sc* .text._ZN13minipod_store1* .text._ZN13minipod_store5* .text._ZN13minipod_store7e*
  .text._ZN13minipod_store7r* .text._ZN13minipod_store7s* .text._ZN13minipod_store8* .text._ZN140* .text._ZN141*
  .text._ZN142_$LT$a* .text._ZN142_$LT$minipod_a* .text._ZN144_$LT$minipod_a* .text._ZN145_$LT$minipod_proto..v1..ex*
  .text._ZN145_$LT$minipod_proto..v1..identities_server..IdentitiesServer$LT$T$GT$*
  .text._ZN145_$LT$minipod_proto..v1..s*
  .text._ZN146_$LT$minipod_apiserver..tasks..volumes..attachments..AttachmentContr*
  .text._ZN146_$LT$minipod_apiserver_* .text._ZN148_$LT$minipod_a* .text._ZN148_$LT$minipod_proto..v1..n* .text._ZN149*
  .text._ZN157* .text._ZN159* .text._ZN16* .text._ZN17minipod_api_* .text._ZN17minipod_apiserver18controller_manager1*
  .text._ZN17minipod_apiserver18controller_manager5* .text._ZN17minipod_apiserver18controller_manager6l*
  .text._ZN17minipod_apiserver18controller_manager6runner1* .text._ZN17minipod_apiserver18controller_manager6runner3*
  .text._ZN17minipod_apiserver18controller_manager6runner6*
  .text._ZN17minipod_apiserver18controller_manager6runner8run_task1*
  .text._ZN17minipod_apiserver18controller_manager6runner8run_task28_$u7b$$u7b$clo*
  .text._ZN17minipod_apiserver18controller_manager7* .text._ZN17minipod_apiserver18controller_manager8*
  .text._ZN17minipod_apiserver18controller_manager9* .text._ZN17minipod_apiserver5serve1*
  .text._ZN17minipod_apiserver5serve4* .text._ZN17minipod_apiserver5serve5* .text._ZN17minipod_apiserver5serve6*
  .text._ZN17minipod_apiserver5serve8* .text._ZN17minipod_apiserver5serve9* .text._ZN17minipod_apiserver5tasks10c*
  .text._ZN17minipod_apiserver5tasks10d* .text._ZN17minipod_apiserver5tasks10n* .text._ZN17minipod_apiserver5tasks11*
  .text._ZN17minipod_apiserver5tasks12* .text._ZN17minipod_apiserver5tasks13* .text._ZN17minipod_apiserver5tasks14*
  .text._ZN17minipod_apiserver5tasks16* .text._ZN17minipod_apiserver5tasks17c*
  .text._ZN17minipod_apiserver5tasks17site_certificates3* .text._ZN17minipod_apiserver5tasks17site_certificates6i*
  .text._ZN17minipod_apiserver5tasks17site_certificates7* .text._ZN17minipod_apiserver5tasks3*
  .text._ZN17minipod_apiserver5tasks5* .text._ZN17minipod_apiserver5tasks6*
  .text._ZN17minipod_apiserver5tasks7gateway3* .text._ZN17minipod_apiserver5tasks7gateway5*
  .text._ZN17minipod_apiserver5tasks7gateway6* .text._ZN17minipod_apiserver5tasks7gateway9*
  .text._ZN17minipod_apiserver5tasks7n* .text._ZN17minipod_apiserver5tasks7v* .text._ZN17minipod_apiserver5tasks8*
  .text._ZN17minipod_apiserver5tasks9snapshots1* .text._ZN17minipod_apiserver5tasks9snapshots4*
  .text._ZN17minipod_apiserver5tasks9snapshots5* .text._ZN17minipod_apiserver5tasks9snapshots6*
  .text._ZN17minipod_apiserver5tasks9snapshots7* .text._ZN17minipod_apiserver7* .text._ZN17minipod_apiserver8*
  .text._ZN20* .text._ZN21* .text._ZN22minipod_apiserver_auth1* .text._ZN22minipod_apiserver_auth4*
  .text._ZN22minipod_apiserver_auth5* .text._ZN22minipod_apiserver_auth6* .text._ZN22minipod_apiserver_auth8*
  .text._ZN22minipod_apiserver_h* .text._ZN22minipod_c* .text._ZN231* .text._ZN23minipod_apiserver_c*
  .text._ZN23minipod_apiserver_nodes6* .text._ZN23minipod_apiserver_write1* .text._ZN23minipod_apiserver_write5*
  .text._ZN23minipod_apiserver_write7* .text._ZN23minipod_apiserver_write8* .text._ZN24*
  .text._ZN25minipod_apiserver_i* .text._ZN25minipod_apiserver_m* .text._ZN25minipod_apiserver_s*
  .text._ZN25minipod_apiserver_t* .text._ZN267* .text._ZN26m* .text._ZN270* .text._ZN271* .text._ZN273* .text._ZN274*
  .text._ZN28minipod_apiserver_claim_data6runner3* .text._ZN28minipod_apiserver_claim_data7o*
  .text._ZN28minipod_apiserver_kubernetes4r* .text._ZN28minipod_apiserver_kubernetes5wr* .text._ZN2h25c*
  .text._ZN2h25p* .text._ZN2h26* .text._ZN36* .text._ZN3s* .text._ZN48* .text._ZN4a* .text._ZN4core3ops8function5*
  .text._ZN4core3ops8function6* .text._ZN4core3ptr100* .text._ZN4core3ptr101* .text._ZN4core3ptr102*
  .text._ZN4core3ptr103* .text._ZN4core3ptr104* .text._ZN4core3ptr105* .text._ZN4core3ptr106* .text._ZN4core3ptr107*
  .text._ZN4core3ptr108* .text._ZN4core3ptr109* .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13*
  .text._ZN4core3ptr14* .text._ZN4core3ptr150* .text._ZN4core3ptr151* .text._ZN4core3ptr152* .text._ZN4core3ptr153*
  .text._ZN4core3ptr155* .text._ZN4core3ptr156* .text._ZN4core3ptr157* .text._ZN4core3ptr158* .text._ZN4core3ptr159*
  .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr19* .text._ZN4core3ptr20*
  .text._ZN4core3ptr21* .text._ZN4core3ptr22* .text._ZN4core3ptr23* .text._ZN4core3ptr24* .text._ZN4core3ptr252*
  .text._ZN4core3ptr253* .text._ZN4core3ptr254* .text._ZN4core3ptr257* .text._ZN4core3ptr258* .text._ZN4core3ptr259*
  .text._ZN4core3ptr26* .text._ZN4core3ptr27* .text._ZN4core3ptr28* .text._ZN4core3ptr29* .text._ZN4core3ptr30*
  .text._ZN4core3ptr31* .text._ZN4core3ptr32* .text._ZN4core3ptr33* .text._ZN4core3ptr34* .text._ZN4core3ptr35*
  .text._ZN4core3ptr36* .text._ZN4core3ptr37* .text._ZN4core3ptr38* .text._ZN4core3ptr40* .text._ZN4core3ptr41*
  .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr44* .text._ZN4core3ptr45* .text._ZN4core3ptr46*
  .text._ZN4core3ptr47* .text._ZN4core3ptr48* .text._ZN4core3ptr49* .text._ZN4core3ptr50* .text._ZN4core3ptr51*
  .text._ZN4core3ptr52* .text._ZN4core3ptr53* .text._ZN4core3ptr54* .text._ZN4core3ptr55* .text._ZN4core3ptr56*
  .text._ZN4core3ptr57* .text._ZN4core3ptr58* .text._ZN4core3ptr59* .text._ZN4core3ptr60* .text._ZN4core3ptr61*
  .text._ZN4core3ptr62* .text._ZN4core3ptr63* .text._ZN4core3ptr64* .text._ZN4core3ptr65* .text._ZN4core3ptr66*
  .text._ZN4core3ptr67* .text._ZN4core3ptr68* .text._ZN4core3ptr69* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4core5a* .text._ZN4core5slice4sort6shared9smallsort11*
  .text._ZN4core5slice4sort6stable1* .text._ZN4core5slice4sort6stable5drift1* .text._ZN4core5slice4sort6stable5drift4*
  .text._ZN4core5slice4sort6stable9quicksort9quicksort17h* .text._ZN4core6* .text._ZN4h*
  .text._ZN4raft4raft13Raft$LT$T$GT$10* .text._ZN4raft4raft13Raft$LT$T$GT$12* .text._ZN4raft4raft13Raft$LT$T$GT$13*
  .text._ZN4raft4raft13Raft$LT$T$GT$15* .text._ZN4raft4raft13Raft$LT$T$GT$16* .text._ZN4raft4raft13Raft$LT$T$GT$18*
  .text._ZN4raft4raft13Raft$LT$T$GT$2* .text._ZN4raft4raft13Raft$LT$T$GT$3* .text._ZN4raft4raft13Raft$LT$T$GT$4*
  .text._ZN4raft4raft13Raft$LT$T$GT$5* .text._ZN4raft4raft13Raft$LT$T$GT$8* .text._ZN4raft4u* .text._ZN4raft8*
  .text._ZN4ran* .text._ZN4s* .text._ZN52* .text._ZN56* .text._ZN5alloc11collections5btree3fix178*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$1*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$2*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$9* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map3* .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree3s* .text._ZN5alloc11collections5btree4node12*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6a*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6remove269* .text._ZN5alloc11collections5btree6s*
  .text._ZN5alloc11collections5btree8* .text._ZN5alloc11collections9* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16extend_desugared17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16i* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$8*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$9* .text._ZN5alloc3vec16i* .text._ZN5alloc3vec9* .text._ZN5alloc4*
  .text._ZN5alloc7* .text._ZN5b* .text._ZN5hyper5proto2h12* .text._ZN5hyper5proto2h14conn21Conn$LT$I$C$B$C$T$GT$1*
  .text._ZN5hyper5proto2h18* .text._ZN5hyper5proto2h2* .text._ZN5hyper6* .text._ZN5prost7message7Message1*
  .text._ZN5prost7message7Message5merge17h* .text._ZN5prost7message7Message6decode17h*
  .text._ZN5prost7message7Message6encode17h* .text._ZN5prost8encoding10merge_loop17h* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding7message6encode17h*
  .text._ZN5s* .text._ZN5tokio3* .text._ZN5tokio4sync4* .text._ZN5tokio4sync5* .text._ZN5tokio4sync7*
  .text._ZN5tokio4sync8* .text._ZN5tokio4task1* .text._ZN5tokio4task5* .text._ZN5tokio4task8* .text._ZN5tokio4ti*
  .text._ZN5tokio4u* .text._ZN5tokio7runtime2* .text._ZN5tokio7runtime4p* .text._ZN5tokio7runtime4task3*
  .text._ZN5tokio7runtime4task4core17Cell$LT$T$C$S$GT$3new17h* .text._ZN5tokio7runtime4task4core17Co*
  .text._ZN5tokio7runtime4task7harness11c* .text._ZN5tokio7runtime4task7harness11p*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$10*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$14*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$15*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$2*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$4*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h* .text._ZN5tokio7runtime7*
  .text._ZN5tokio7runtime8* .text._ZN5tokio7runtime9scheduler12* .text._ZN5tokio7runtime9scheduler6*
  .text._ZN5tonic4body4Body3new17h* .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$1*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$3new17h* .text._ZN5tonic5codec6encode11encode_item17h*
  .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$12map_response17h* .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$2*
  .text._ZN5tonic7* .text._ZN5tonic8* .text._ZN5tonic9* .text._ZN5tow* .text._ZN61* .text._ZN62* .text._ZN63*
  .text._ZN65* .text._ZN66* .text._ZN67* .text._ZN68* .text._ZN69* .text._ZN6r* .text._ZN70* .text._ZN71*
  .text._ZN72_$LT$core..pin..Pin$LT$P$GT$$u20$as$u20$core..future..future..Future$* .text._ZN73* .text._ZN74*
  .text._ZN75_$LT$F* .text._ZN75_$LT$m* .text._ZN76* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN7t*
  .text._ZN80_$LT$m* .text._ZN80_$LT$s* .text._ZN80_$LT$t* .text._ZN81_$LT$m* .text._ZN81_$LT$tok*
  .text._ZN81_$LT$tonic..codec..encode..EncodeBody$LT$T$C$U$GT$$u20$as$u20$http_bo* .text._ZN82* .text._ZN83_$LT$h*
  .text._ZN83_$LT$s* .text._ZN83_$LT$tonic_prost..codec..ProstD* .text._ZN83_$LT$tonic_prost..codec..ProstE*
  .text._ZN84* .text._ZN85* .text._ZN86_$LT$a* .text._ZN86_$LT$m* .text._ZN86_$LT$s*
  .text._ZN87_$LT$core..future..poll_fn..PollFn$LT$F$GT$$u20$as$u20$core..future..* .text._ZN87_$LT$m*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN88* .text._ZN89*
  .text._ZN90* .text._ZN91* .text._ZN92*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN93_$LT$t* .text._ZN94*
  .text._ZN95* .text._ZN96_$LT$a* .text._ZN96_$LT$f* .text._ZN96_$LT$m* .text._ZN96_$LT$tok*
  .text._ZN96_$LT$tonic..codec..encode..EncodedBytes$LT$T$C$U$GT$$u20$as$u20$futur* .text._ZN97*
  .text._ZN98_$LT$$RF$mut$u20$serde_json..de..Deserializer$LT$R$GT$$u20$as$u20$ser* .text._ZN98_$LT$a*
  .text._ZN98_$LT$c* .text._ZN98_$LT$f* .text._ZN98_$LT$m* .text._ZN98_$LT$t* .text._ZN99_$LT$a* .text._ZN99_$LT$f*
  .text._ZN99_$LT$m* .text._ZN99_$LT$r* .text._ZN99_$LT$s* .text._ZN99_$LT$t* .text._ZN9hashbrown1*
  .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$1*
  .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$6insert17h*
  .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$6r* .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$7*
  .text._ZN9hashbrown3raw1* .text._ZN9hashbrown3raw2* .text.unlikely._ZN3*
  .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*libminipod_apiserver_alarms-*( .text._R* .text._ZN10* .text._ZN11* .text._ZN12* .text._ZN22*
  .text._ZN24minipod_apiserver_alarms7* .text._ZN24minipod_apiserver_alarms8f* .text._ZN24minipod_apiserver_alarms8n*
  .text._ZN4core3* .text._ZN5alloc11collections5btree3* .text._ZN5alloc3* .text._ZN6* .text._ZN7* .text._ZN8*
  .text._ZN99* .text._ZN9hashbrown3m* .text._ZN9hashbrown3r*)
*libminipod_apiserver_auth-*( .text._R* .text._ZN102* .text._ZN106* .text._ZN10s* .text._ZN11* .text._ZN12*
  .text._ZN13minipod_proto2v11_8* .text._ZN13minipod_proto9* .text._ZN14* .text._ZN16*
  .text._ZN22minipod_apiserver_auth10* .text._ZN22minipod_apiserver_auth11permissions1*
  .text._ZN22minipod_apiserver_auth11permissions7* .text._ZN22minipod_apiserver_auth11permissions8*
  .text._ZN22minipod_apiserver_auth12* .text._ZN22minipod_apiserver_auth13* .text._ZN22minipod_apiserver_auth15*
  .text._ZN22minipod_apiserver_auth16* .text._ZN22minipod_apiserver_auth17* .text._ZN22minipod_apiserver_auth18*
  .text._ZN22minipod_apiserver_auth4b* .text._ZN22minipod_apiserver_auth4oidc8*
  .text._ZN22minipod_apiserver_auth5audit8* .text._ZN22minipod_apiserver_auth5c* .text._ZN22minipod_apiserver_auth5r*
  .text._ZN22minipod_apiserver_auth6* .text._ZN22minipod_apiserver_auth7rec*
  .text._ZN22minipod_apiserver_auth7reviews6* .text._ZN22minipod_apiserver_auth8* .text._ZN22minipod_apiserver_auth9*
  .text._ZN3* .text._ZN4core3ops8function6FnOnce9call_once17h* .text._ZN4core3ptr1* .text._ZN4core3ptr2*
  .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4core4h* .text._ZN4core6* .text._ZN4h*
  .text._ZN5a* .text._ZN5b* .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding9* .text._ZN5t* .text._ZN63* .text._ZN65* .text._ZN69_$LT$$* .text._ZN72* .text._ZN73*
  .text._ZN75_$LT$F* .text._ZN80* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN89_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.* .text._ZN8i* .text._ZN9* .text.u*)
*libminipod_apiserver_binding-*( .text._ZN10* .text._ZN114* .text._ZN115* .text._ZN11etcd_client3rpc2kv1*
  .text._ZN11etcd_client3rpc2kv8KvClient3t* .text._ZN12* .text._ZN17* .text._ZN23minipod_apiserver_c*
  .text._ZN23minipod_apiserver_write8registry1* .text._ZN25minipod_apiserver_binding1*
  .text._ZN25minipod_apiserver_binding6B* .text._ZN25minipod_apiserver_binding6cl*
  .text._ZN25minipod_apiserver_binding6d* .text._ZN25minipod_apiserver_binding7execute1*
  .text._ZN25minipod_apiserver_binding7execute51_$LT$impl$u20$minipod_apiserver_bi*
  .text._ZN25minipod_apiserver_binding7execute9* .text._ZN25minipod_apiserver_s* .text._ZN48* .text._ZN4core3ptr10*
  .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13* .text._ZN4core3ptr14* .text._ZN4core3ptr15*
  .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr2* .text._ZN4core3ptr3*
  .text._ZN4core3ptr41* .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr47* .text._ZN4core3ptr49*
  .text._ZN4core3ptr50* .text._ZN4core3ptr52* .text._ZN4core3ptr54* .text._ZN4core3ptr58* .text._ZN4core3ptr6*
  .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4h*
  .text._ZN5alloc11collections5btree3* .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message2*
  .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding7message6encode17h* .text._ZN5prost8encoding9*
  .text._ZN5t* .text._ZN6* .text._ZN70* .text._ZN72* .text._ZN73* .text._ZN74* .text._ZN75* .text._ZN76* .text._ZN77*
  .text._ZN78* .text._ZN79* .text._ZN81* .text._ZN83* .text._ZN84* .text._ZN87* .text._ZN88* .text._ZN89* .text._ZN9*
  .text.u*)
*libminipod_apiserver_cache-*( .text._R* .text._ZN1* .text._ZN23minipod_apiserver_cache1*
  .text._ZN23minipod_apiserver_cache4* .text._ZN23minipod_apiserver_cache5Cache10*
  .text._ZN23minipod_apiserver_cache5Cache12* .text._ZN23minipod_apiserver_cache5Cache13*
  .text._ZN23minipod_apiserver_cache5Cache14* .text._ZN23minipod_apiserver_cache5Cache15*
  .text._ZN23minipod_apiserver_cache5Cache16* .text._ZN23minipod_apiserver_cache5Cache17*
  .text._ZN23minipod_apiserver_cache5Cache2* .text._ZN23minipod_apiserver_cache5Cache3*
  .text._ZN23minipod_apiserver_cache5Cache4* .text._ZN23minipod_apiserver_cache5Cache5*
  .text._ZN23minipod_apiserver_cache5Cache7* .text._ZN23minipod_apiserver_cache5Cache8*
  .text._ZN23minipod_apiserver_cache5Cache9* .text._ZN23minipod_apiserver_cache5e*
  .text._ZN23minipod_apiserver_cache5rules8* .text._ZN23minipod_apiserver_cache5s*
  .text._ZN23minipod_apiserver_cache6f* .text._ZN23minipod_apiserver_cache6l* .text._ZN23minipod_apiserver_cache7*
  .text._ZN23minipod_apiserver_cache9* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr2*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN59* .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections9* .text._ZN5alloc4* .text._ZN5prost8encoding1*
  .text._ZN5prost8encoding4* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message14merge_repeated17h* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN5t* .text._ZN66* .text._ZN67_$LT$m*
  .text._ZN70_$LT$minipod_proto..v* .text._ZN78* .text._ZN8* .text._ZN9* .text.u*)
*libminipod_apiserver_cel-*( .text._R* .text._ZN10s* .text._ZN4core3* .text._ZN5* .text._ZN8* .text._ZN9*)
*libminipod_apiserver_certificates-*( .text._ZN10* .text._ZN30minipod_apiserver_certificates4h* .text._ZN46*
  .text._ZN4core3* .text._ZN4core5* .text._ZN5alloc1* .text._ZN7* .text._ZN8* .text._ZN9*)
*libminipod_apiserver_claim_data-*( .text._R*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it*
  .text._ZN103_$LT$alloc..vec..into_iter..IntoIter$LT$T$C$A$GT$$u20$as$u20$core..i* .text._ZN109* .text._ZN10serde_c*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN116* .text._ZN118*
  .text._ZN120* .text._ZN25minipod_apiserver_t* .text._ZN28minipod_apiserver_claim_data14*
  .text._ZN28minipod_apiserver_claim_data6decide6a* .text._ZN28minipod_apiserver_claim_data6decide6h*
  .text._ZN28minipod_apiserver_claim_data7cluster7Cluster3* .text._ZN28minipod_apiserver_claim_data7cluster7Cluster5*
  .text._ZN4core3ptr106* .text._ZN4core3ptr15* .text._ZN4core3ptr17* .text._ZN4core3ptr4* .text._ZN4core3ptr5*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr9* .text._ZN4core6*
  .text._ZN5alloc11collections5btree3map25B* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections5btree8*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$6*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc4* .text._ZN5b* .text._ZN5tokio4t* .text._ZN5tokio4u*
  .text._ZN6* .text._ZN70* .text._ZN77* .text._ZN79* .text._ZN80* .text._ZN81* .text._ZN86*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN94* .text._ZN98_$LT$t*
  .text._ZN99* .text._ZN9h*)
*libminipod_apiserver_custom-*( .text._R* .text._ZN10s* .text._ZN57* .text._ZN6* .text._ZN9*)
*libminipod_apiserver_grpc-*( .text._R* .text._ZN100* .text._ZN101*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN102_$LT$m*
  .text._ZN102_$LT$t* .text._ZN103_$LT$a* .text._ZN103_$LT$f* .text._ZN103_$LT$m* .text._ZN104* .text._ZN106*
  .text._ZN108* .text._ZN110* .text._ZN111_$LT$alloc..c*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_*
  .text._ZN117_$LT$futures_util..stream..futures_unordered..FuturesUnordered$LT$Fu* .text._ZN118*
  .text._ZN11etcd_client3rpc1* .text._ZN11etcd_client3rpc2* .text._ZN11etcd_client3rpc7* .text._ZN122* .text._ZN123*
  .text._ZN124* .text._ZN12futures_t* .text._ZN12futures_util6f* .text._ZN12futures_util6stream17futures_unordered1*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$1*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$3*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$4*
  .text._ZN12futures_util6stream17futures_unordered27FuturesUnordered$LT$Fut$GT$6*
  .text._ZN12futures_util6stream17futures_unordered4* .text._ZN12futures_util6stream6* .text._ZN135* .text._ZN136*
  .text._ZN137* .text._ZN138* .text._ZN139_$LT$minipod_proto..v1..objects_server..ObjectsServer$LT$T$GT$$u20$a*
  .text._ZN13minipod_proto2v111* .text._ZN13minipod_proto2v114* .text._ZN13minipod_proto2v16* .text._ZN14* .text._ZN17*
  .text._ZN22minipod_apiserver_a* .text._ZN22minipod_apiserver_grpc10ex*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi12*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi8*
  .text._ZN22minipod_apiserver_grpc10identities13IdentitiesApi9*
  .text._ZN22minipod_apiserver_grpc10scheduling13SchedulingApi1*
  .text._ZN22minipod_apiserver_grpc12node_volumes14NodeVolumesApi6* .text._ZN22minipod_apiserver_grpc5*
  .text._ZN22minipod_apiserver_grpc6d* .text._ZN22minipod_apiserver_grpc6f* .text._ZN22minipod_apiserver_grpc6images1*
  .text._ZN22minipod_apiserver_grpc6images9ImagesApi1* .text._ZN22minipod_apiserver_grpc6images9ImagesApi4l*
  .text._ZN22minipod_apiserver_grpc6images9r* .text._ZN22minipod_apiserver_grpc7e*
  .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi1* .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi3*
  .text._ZN22minipod_apiserver_grpc7objects10ObjectsApi4* .text._ZN22minipod_apiserver_grpc8*
  .text._ZN23minipod_apiserver_c* .text._ZN23minipod_apiserver_nodes16* .text._ZN23minipod_apiserver_nodes4*
  .text._ZN23minipod_apiserver_nodes5* .text._ZN23minipod_apiserver_nodes6* .text._ZN23minipod_apiserver_nodes7n*
  .text._ZN23minipod_apiserver_nodes7session3* .text._ZN23minipod_apiserver_nodes7session4*
  .text._ZN23minipod_apiserver_nodes7session7Session10* .text._ZN23minipod_apiserver_nodes7session7Session11*
  .text._ZN23minipod_apiserver_nodes7session7Session12* .text._ZN23minipod_apiserver_nodes7session7Session13*
  .text._ZN23minipod_apiserver_nodes7session7Session4* .text._ZN23minipod_apiserver_nodes7session7Session8*
  .text._ZN23minipod_apiserver_nodes8p* .text._ZN23minipod_apiserver_nodes8register9Registrar8*
  .text._ZN23minipod_apiserver_w* .text._ZN255* .text._ZN259* .text._ZN25minipod_apiserver_s*
  .text._ZN25minipod_apiserver_tunnels6* .text._ZN26* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr100*
  .text._ZN4core3ptr101* .text._ZN4core3ptr102* .text._ZN4core3ptr103* .text._ZN4core3ptr104* .text._ZN4core3ptr105*
  .text._ZN4core3ptr106* .text._ZN4core3ptr107* .text._ZN4core3ptr108* .text._ZN4core3ptr109* .text._ZN4core3ptr11*
  .text._ZN4core3ptr12* .text._ZN4core3ptr13* .text._ZN4core3ptr14* .text._ZN4core3ptr15* .text._ZN4core3ptr16*
  .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr19* .text._ZN4core3ptr20* .text._ZN4core3ptr21*
  .text._ZN4core3ptr22* .text._ZN4core3ptr23* .text._ZN4core3ptr24* .text._ZN4core3ptr25* .text._ZN4core3ptr26*
  .text._ZN4core3ptr27* .text._ZN4core3ptr28* .text._ZN4core3ptr29* .text._ZN4core3ptr3* .text._ZN4core3ptr4*
  .text._ZN4core3ptr50* .text._ZN4core3ptr51* .text._ZN4core3ptr54* .text._ZN4core3ptr55* .text._ZN4core3ptr56*
  .text._ZN4core3ptr57* .text._ZN4core3ptr58* .text._ZN4core3ptr59* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core6* .text._ZN4h* .text._ZN56*
  .text._ZN5alloc11collections5btree3map2* .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree4node1* .text._ZN5alloc11collections5btree6* .text._ZN5alloc11collections5btree8*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16extend_desugared17h* .text._ZN5alloc3vec16i* .text._ZN5alloc3vec9*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7message7Message1* .text._ZN5prost7message7Message5*
  .text._ZN5prost7message7Message6* .text._ZN5prost8encoding10merge_loop17h* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7f* .text._ZN5prost8encoding7message14merge_repeated17h*
  .text._ZN5prost8encoding7message5merge17h* .text._ZN5prost8encoding7message6encode17h* .text._ZN5prost8encoding9*
  .text._ZN5tokio4sync4mpsc4* .text._ZN5tokio4sync4mpsc5* .text._ZN5tokio4sync4mpsc7* .text._ZN5tokio4sync5*
  .text._ZN5tokio4sync7* .text._ZN5tokio4sync9* .text._ZN5tokio4t* .text._ZN5tokio7runtime4task3*
  .text._ZN5tokio7runtime4task4core17Cell$LT$T$C$S$GT$3new17h* .text._ZN5tokio7runtime4task4core17Co*
  .text._ZN5tokio7runtime4task7harness1* .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$1*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$2*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$4*
  .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8* .text._ZN5tokio7runtime9* .text._ZN5tonic4*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$1* .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$3new17h*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$8* .text._ZN5tonic5codec6e* .text._ZN5tonic5codec7* .text._ZN5tonic6*
  .text._ZN5tonic7* .text._ZN5tonic8* .text._ZN61* .text._ZN62* .text._ZN67* .text._ZN68_$LT$minipod_proto..v1..N*
  .text._ZN69_$LT$minipod_proto..v1..O* .text._ZN69_$LT$minipod_proto..v1..S* .text._ZN69_$LT$minipod_proto..v1..V*
  .text._ZN70_$LT$a* .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN70_$LT$minipod_proto..v1..o* .text._ZN71*
  .text._ZN72_$LT$core..pin..Pin$LT$P$GT$$u20$as$u20$core..future..future..Future$*
  .text._ZN72_$LT$minipod_proto..v1..Cont* .text._ZN72_$LT$minipod_proto..v1..H*
  .text._ZN72_$LT$minipod_proto..v1..PodS* .text._ZN73_$LT$minipod_proto..v1..A* .text._ZN73_$LT$minipod_proto..v1..G*
  .text._ZN73_$LT$minipod_proto..v1..N* .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN73_$LT$minipod_proto..v1..P*
  .text._ZN74_$LT$minipod_proto..v1..L* .text._ZN74_$LT$minipod_proto..v1..N* .text._ZN75_$LT$minipod_proto..v1..P*
  .text._ZN75_$LT$minipod_proto..v1..W* .text._ZN76_$LT$minipod_proto..v1..C* .text._ZN76_$LT$minipod_proto..v1..N*
  .text._ZN76_$LT$minipod_proto..v1..P* .text._ZN76_$LT$minipod_proto..v1..S* .text._ZN76_$LT$minipod_proto..v1..r*
  .text._ZN77_$LT$a* .text._ZN77_$LT$minipod_proto..v1..G* .text._ZN77_$LT$minipod_proto..v1..I*
  .text._ZN77_$LT$minipod_proto..v1..N* .text._ZN78_$LT$minipod_proto..v1..C* .text._ZN78_$LT$minipod_proto..v1..M*
  .text._ZN78_$LT$minipod_proto..v1..R* .text._ZN78_$LT$t* .text._ZN79* .text._ZN81_$LT$s* .text._ZN81_$LT$tok*
  .text._ZN81_$LT$ton* .text._ZN82* .text._ZN83* .text._ZN84_$LT$m* .text._ZN84_$LT$t* .text._ZN86* .text._ZN87_$LT$c*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN88* .text._ZN89*
  .text._ZN90* .text._ZN91* .text._ZN93* .text._ZN94* .text._ZN96_$LT$e* .text._ZN96_$LT$tok* .text._ZN96_$LT$ton*
  .text._ZN98_$LT$a* .text._ZN98_$LT$e* .text._ZN98_$LT$m* .text._ZN99* .text._ZN9h*)
*libminipod_apiserver_http-*( .text._R* .text._ZN13* .text._ZN22minipod_apiserver_http16*
  .text._ZN22minipod_apiserver_http4* .text._ZN22minipod_apiserver_http5* .text._ZN22minipod_apiserver_http6*
  .text._ZN22minipod_apiserver_http8response7* .text._ZN22minipod_apiserver_http8response8*
  .text._ZN22minipod_apiserver_http8response9HttpError6* .text._ZN22minipod_apiserver_http8response9HttpError7*
  .text._ZN22minipod_apiserver_http8response9w* .text._ZN3* .text._ZN4* .text._ZN5* .text._ZN6* .text._ZN7* .text._ZN8*
  .text._ZN9*)
*libminipod_apiserver_images-*( .text._ZN102* .text._ZN103* .text._ZN108* .text._ZN111* .text._ZN11etcd_client3rpc2kv1*
  .text._ZN23minipod_apiserver_c* .text._ZN23minipod_apiserver_write7* .text._ZN23minipod_apiserver_write8registry1*
  .text._ZN24minipod_apiserver_images7r* .text._ZN24minipod_apiserver_images9reconcile15ImageReconciler3* .text._ZN25*
  .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr6* .text._ZN4core3ptr9* .text._ZN4core6*
  .text._ZN5alloc11collections9* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$1* .text._ZN5alloc3vec16i* .text._ZN5alloc3vec9*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding9* .text._ZN5tok* .text._ZN6* .text._ZN70* .text._ZN77* .text._ZN81* .text._ZN82*
  .text._ZN83* .text._ZN85* .text._ZN86*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN88* .text._ZN91*
  .text._ZN92* .text._ZN94* .text._ZN96* .text._ZN97* .text._ZN98*)
*libminipod_apiserver_ingress-*( .text._R* .text._ZN100*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN103* .text._ZN104*
  .text._ZN106* .text._ZN108* .text._ZN10serde_c* .text._ZN10serde_json5value3* .text._ZN10serde_json5value8*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN112* .text._ZN113*
  .text._ZN115* .text._ZN116* .text._ZN118* .text._ZN12* .text._ZN13* .text._ZN16* .text._ZN17*
  .text._ZN25minipod_apiserver_ingress11gateway_api1* .text._ZN25minipod_apiserver_ingress11gateway_api6*
  .text._ZN25minipod_apiserver_ingress11gateway_api7o* .text._ZN25minipod_apiserver_ingress11o*
  .text._ZN25minipod_apiserver_ingress5h* .text._ZN25minipod_apiserver_ingress5t*
  .text._ZN25minipod_apiserver_ingress7explain6f* .text._ZN25minipod_apiserver_ingress7explain8gateways7*
  .text._ZN25minipod_apiserver_ingress7explain9s* .text._ZN25minipod_apiserver_ingress7ingress7Ingress4*
  .text._ZN25minipod_apiserver_ingress8k* .text._ZN3*
  .text._ZN4core3ops8function5impls79_$LT$impl$u20$core..ops..function..FnMut$LT$A* .text._ZN4core3ptr1*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core4h* .text._ZN4core4i* .text._ZN4core5a* .text._ZN52* .text._ZN53* .text._ZN5alloc11collections5btree1*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$1*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$3*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$9* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map3* .text._ZN5alloc11collections5btree3map5entry2*
  .text._ZN5alloc11collections5btree3map5entry3* .text._ZN5alloc11collections5btree3s*
  .text._ZN5alloc11collections5btree4node12* .text._ZN5alloc11collections5btree4node17*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6remove25* .text._ZN5alloc11collections5btree6remove26*
  .text._ZN5alloc11collections5btree6search1* .text._ZN5alloc11collections5btree6search9*
  .text._ZN5alloc11collections5btree8* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc4* .text._ZN5alloc5* .text._ZN6* .text._ZN70* .text._ZN79*
  .text._ZN86* .text._ZN87_$LT$m* .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN96* .text._ZN97* .text._ZN98*
  .text._ZN99* .text._ZN9hashbrown3m* .text._ZN9hashbrown3r* .text.unlikely._ZN3*)
*libminipod_apiserver_kinds-*( .text._R* .text._ZN102* .text._ZN103* .text._ZN105*
  .text._ZN106_$LT$serde..private..de..content..ContentDeserializer$LT$E$GT$$u20$a* .text._ZN10serde_core2de5*
  .text._ZN10serde_core3ser10* .text._ZN10serde_core3ser12SerializeMap15serialize_entry17h*
  .text._ZN10serde_json5value2de11visit_array17h*
  .text._ZN10serde_json5value2de135_$LT$impl$u20$serde_core..de..Deserializer$u20$*
  .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f* .text._ZN111*
  .text._ZN113_$LT$minipod_apiserver_kinds..se* .text._ZN114* .text._ZN115* .text._ZN116* .text._ZN117* .text._ZN119*
  .text._ZN12* .text._ZN131* .text._ZN133* .text._ZN13minipod_proto6* .text._ZN13minipod_proto7* .text._ZN15*
  .text._ZN16* .text._ZN17* .text._ZN182_$LT$serde_core..de..impls..$LT$impl$u20$serde_core..de..Deserialize*
  .text._ZN185* .text._ZN19* .text._ZN20* .text._ZN21* .text._ZN23minipod_apiserver_kinds1*
  .text._ZN23minipod_apiserver_kinds3* .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft1*
  .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft2* .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft3*
  .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft4* .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft5*
  .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft7* .text._ZN23minipod_apiserver_kinds5draft11ObjectDraft8*
  .text._ZN23minipod_apiserver_kinds6* .text._ZN23minipod_apiserver_kinds7k* .text._ZN23minipod_apiserver_kinds7se*
  .text._ZN23minipod_apiserver_kinds7storage1* .text._ZN23minipod_apiserver_kinds7storage4*
  .text._ZN23minipod_apiserver_kinds7storage7dr* .text._ZN23minipod_apiserver_kinds7storage7p*
  .text._ZN23minipod_apiserver_kinds7storage8* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr4*
  .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core3s* .text._ZN4core6* .text._ZN53* .text._ZN5alloc11collections5btree3* .text._ZN5alloc3* .text._ZN61*
  .text._ZN63* .text._ZN64* .text._ZN65* .text._ZN66* .text._ZN67* .text._ZN68* .text._ZN69* .text._ZN7* .text._ZN83*
  .text._ZN84_$LT$serde_json..value..de..MapDeserializer$u20$as$u20$serde_core..de*
  .text._ZN84_$LT$serde_json..value..de..SeqDeserializer$u20$as$u20$serde_core..de*
  .text._ZN86_$LT$serde_json..value..d*
  .text._ZN86_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.*
  .text._ZN86_$LT$serde_json..value..ser..SerializeV* .text._ZN89* .text._ZN8i* .text._ZN91* .text._ZN96* .text._ZN98*
  .text._ZN99_$LT$a* .text._ZN9h* .text.u*)
*libminipod_apiserver_kubernetes-*( .text._R* .text._ZN106* .text._ZN10s* .text._ZN13minipod_proto2v11_86*
  .text._ZN13minipod_proto6* .text._ZN13minipod_proto7* .text._ZN17* .text._ZN22*
  .text._ZN28minipod_apiserver_kubernetes11node_leases10NodeLeases1*
  .text._ZN28minipod_apiserver_kubernetes11node_leases10NodeLeases3*
  .text._ZN28minipod_apiserver_kubernetes13process_pages1* .text._ZN28minipod_apiserver_kubernetes16*
  .text._ZN28minipod_apiserver_kubernetes4u* .text._ZN28minipod_apiserver_kubernetes5proxy6*
  .text._ZN28minipod_apiserver_kubernetes5s* .text._ZN28minipod_apiserver_kubernetes5w*
  .text._ZN28minipod_apiserver_kubernetes6output10* .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat10w*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat6*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat7*
  .text._ZN28minipod_apiserver_kubernetes6output12OutputFormat9* .text._ZN28minipod_apiserver_kubernetes8*
  .text._ZN28minipod_apiserver_kubernetes9r* .text._ZN3* .text._ZN4core3f* .text._ZN4core3ptr11* .text._ZN4core3ptr16*
  .text._ZN4core3ptr19* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr46* .text._ZN4core3ptr48*
  .text._ZN4core3ptr5* .text._ZN4core3ptr7* .text._ZN4core3ptr9* .text._ZN4http6* .text._ZN5a* .text._ZN5b*
  .text._ZN61* .text._ZN63* .text._ZN67* .text._ZN68* .text._ZN69* .text._ZN7* .text._ZN83* .text._ZN88* .text._ZN8i*
  .text._ZN91_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN93* .text.u*)
*libminipod_apiserver_members-*( .text._R* .text._ZN10* .text._ZN111* .text._ZN11etcd_client3*
  .text._ZN25minipod_apiserver_members1* .text._ZN25minipod_apiserver_members7M*
  .text._ZN25minipod_apiserver_members7joining1* .text._ZN25minipod_apiserver_s* .text._ZN3* .text._ZN4a*
  .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr4*
  .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core4* .text._ZN4core5* .text._ZN4h* .text._ZN5a* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8*
  .text._ZN5tokio4* .text._ZN5tokio7* .text._ZN5tonic4* .text._ZN5tonic5* .text._ZN5tonic6* .text._ZN5tonic7*
  .text._ZN5tonic8* .text._ZN6* .text._ZN7* .text._ZN81* .text._ZN82* .text._ZN83* .text._ZN86* .text._ZN87_$LT$c*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN88* .text._ZN89*
  .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN93* .text._ZN94* .text._ZN96* .text._ZN97* .text._ZN98* .text._ZN9a*
  .text._ZN9h* .text.u*)
*libminipod_apiserver_nodes-*( .text._R* .text._ZN104* .text._ZN115* .text._ZN23minipod_apiserver_nodes10l*
  .text._ZN23minipod_apiserver_nodes10v* .text._ZN23minipod_apiserver_nodes11i* .text._ZN23minipod_apiserver_nodes11v*
  .text._ZN23minipod_apiserver_nodes13* .text._ZN23minipod_apiserver_nodes18* .text._ZN23minipod_apiserver_nodes5*
  .text._ZN23minipod_apiserver_nodes6* .text._ZN23minipod_apiserver_nodes7g* .text._ZN23minipod_apiserver_nodes7h*
  .text._ZN23minipod_apiserver_nodes7n* .text._ZN23minipod_apiserver_nodes7o* .text._ZN23minipod_apiserver_nodes7r*
  .text._ZN23minipod_apiserver_nodes7s* .text._ZN23minipod_apiserver_nodes7volumes7*
  .text._ZN23minipod_apiserver_nodes8p* .text._ZN23minipod_apiserver_nodes8r* .text._ZN23minipod_apiserver_nodes8s*
  .text._ZN3* .text._ZN4core3ptr1* .text._ZN4core3ptr46* .text._ZN4core3ptr50*
  .text._ZN4core3ptr51drop_in_place$LT$minipod_p* .text._ZN4core3ptr52* .text._ZN4core3ptr53* .text._ZN4core3ptr55*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN5alloc11collections5btree3map25B* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map5* .text._ZN5alloc11collections9* .text._ZN5alloc3* .text._ZN5alloc4*
  .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding1* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5*
  .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN5t* .text._ZN62* .text._ZN63* .text._ZN65*
  .text._ZN67_$LT$m* .text._ZN68* .text._ZN69* .text._ZN72* .text._ZN73* .text._ZN75_$LT$$*
  .text._ZN75_$LT$minipod_proto..v1..Ne* .text._ZN76* .text._ZN78* .text._ZN79* .text._ZN8* .text._ZN95* .text._ZN96*
  .text._ZN98* .text._ZN9h* .text.u*)
*libminipod_apiserver_outbound-*( .text._R* .text._ZN100* .text._ZN102* .text._ZN109* .text._ZN13* .text._ZN14*
  .text._ZN26minipod_apiserver_outbound10* .text._ZN26minipod_apiserver_outbound8O* .text._ZN4core3ptr1*
  .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6*
  .text._ZN4core3ptr8* .text._ZN5alloc11collections5btree4* .text._ZN5alloc11collections9* .text._ZN5alloc4*
  .text._ZN5b* .text._ZN5tokio4* .text._ZN5ton* .text._ZN6* .text._ZN70* .text._ZN80* .text._ZN81* .text._ZN82*
  .text._ZN84* .text._ZN86* .text._ZN89* .text._ZN9*)
*libminipod_apiserver_pki-*( .text._R* .text._ZN1* .text._ZN2* .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN8*
  .text._ZN9*)
*libminipod_apiserver_policies-*( .text._R* .text._ZN4*)
*libminipod_apiserver_problems-*( .text._R* .text._ZN102* .text._ZN103* .text._ZN104* .text._ZN106* .text._ZN108*
  .text._ZN10serde_json5value2de13* .text._ZN10serde_json5value2de8* .text._ZN11* .text._ZN12* .text._ZN13*
  .text._ZN17* .text._ZN18* .text._ZN19* .text._ZN26minipod_apiserver_problems1*
  .text._ZN26minipod_apiserver_problems4d* .text._ZN26minipod_apiserver_problems4p*
  .text._ZN26minipod_apiserver_problems5c* .text._ZN26minipod_apiserver_problems5k*
  .text._ZN26minipod_apiserver_problems5n* .text._ZN26minipod_apiserver_problems7*
  .text._ZN26minipod_apiserver_problems8* .text._ZN3* .text._ZN4core3* .text._ZN4core4*
  .text._ZN5alloc11collections5btree3map25B* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map3* .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree3s* .text._ZN5alloc11collections5btree4node12*
  .text._ZN5alloc11collections5btree4node171* .text._ZN5alloc11collections5btree4node20*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6remove25* .text._ZN5alloc11collections5btree6remove26*
  .text._ZN5alloc11collections5btree6search1* .text._ZN5alloc11collections5btree6search9*
  .text._ZN5alloc11collections5btree8* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16extend_desugared17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$8* .text._ZN5alloc3vec16i*
  .text._ZN5alloc3vec9* .text._ZN5alloc5* .text._ZN5alloc7* .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*libminipod_apiserver_recovery-*( .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it*
  .text._ZN104* .text._ZN108* .text._ZN10serde_json5value8* .text._ZN11* .text._ZN13* .text._ZN21*
  .text._ZN26minipod_apiserver_recovery12* .text._ZN26minipod_apiserver_recovery5*
  .text._ZN26minipod_apiserver_recovery9* .text._ZN4core3* .text._ZN4core5slice4sort6sh* .text._ZN52*
  .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree4node1*
  .text._ZN5alloc11collections5btree4node210* .text._ZN5alloc11collections5btree4node29*
  .text._ZN5alloc11collections5btree6* .text._ZN5alloc3* .text._ZN5alloc5* .text._ZN7* .text._ZN84* .text._ZN86*
  .text._ZN87* .text._ZN9*)
*libminipod_apiserver_storage-*( .text._R* .text._ZN102* .text._ZN11* .text._ZN15*
  .text._ZN25minipod_apiserver_storage10* .text._ZN25minipod_apiserver_storage4* .text._ZN25minipod_apiserver_storage5*
  .text._ZN25minipod_apiserver_storage6* .text._ZN25minipod_apiserver_storage7* .text._ZN25minipod_apiserver_storage8*
  .text._ZN25minipod_apiserver_storage9* .text._ZN2h25codec12framed_write16Encoder$LT$B$GT$1* .text._ZN4core3ptr1*
  .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6*
  .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4h* .text._ZN5a*
  .text._ZN5b* .text._ZN5h* .text._ZN5p* .text._ZN7* .text._ZN81* .text._ZN84* .text._ZN93* .text._ZN97_$LT$h*
  .text._ZN9h* .text.u*)
*libminipod_apiserver_tunnels-*( .text._R* .text._ZN102* .text._ZN104* .text._ZN106* .text._ZN108* .text._ZN11*
  .text._ZN12* .text._ZN136* .text._ZN13m* .text._ZN25minipod_apiserver_tunnels1*
  .text._ZN25minipod_apiserver_tunnels7* .text._ZN25minipod_apiserver_tunnels8*
  .text._ZN2h25proto7streams10prioritize10Prioritize1* .text._ZN2h25proto7streams10prioritize10Prioritize9*
  .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams6* .text._ZN2h25proto7streams7streams1* .text._ZN48*
  .text._ZN4core3ptr1* .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6*
  .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4h* .text._ZN4s* .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree6* .text._ZN5alloc3* .text._ZN5alloc4* .text._ZN5alloc5* .text._ZN5b* .text._ZN5h*
  .text._ZN5prost7* .text._ZN5prost8encoding10merge_loop17h* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5*
  .text._ZN5prost8encoding7message6encode17h* .text._ZN5prost8encoding8* .text._ZN5prost8encoding9* .text._ZN5tokio4*
  .text._ZN5tokio7* .text._ZN5tonic4* .text._ZN5tonic5* .text._ZN5tonic6* .text._ZN6* .text._ZN70* .text._ZN72*
  .text._ZN73* .text._ZN74* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN80* .text._ZN81* .text._ZN82* .text._ZN83*
  .text._ZN84* .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN90* .text._ZN92* .text._ZN93* .text._ZN98* .text._ZN99*
  .text._ZN9h* .text.u*)
*libminipod_apiserver_write-*( .text._R* .text._ZN101* .text._ZN102* .text._ZN104* .text._ZN106* .text._ZN108*
  .text._ZN110* .text._ZN114* .text._ZN11etcd_client3rpc2kv1* .text._ZN11etcd_client3rpc2kv8KvClient3t* .text._ZN13*
  .text._ZN16minipod_identity4u* .text._ZN17* .text._ZN22* .text._ZN23minipod_apiserver_c*
  .text._ZN23minipod_apiserver_write10extensions10* .text._ZN23minipod_apiserver_write10extensions13*
  .text._ZN23minipod_apiserver_write10extensions17m* .text._ZN23minipod_apiserver_write10extensions17p*
  .text._ZN23minipod_apiserver_write10extensions6custom65_$LT$impl$u20$minipod_api*
  .text._ZN23minipod_apiserver_write10extensions8policies2* .text._ZN23minipod_apiserver_write12pod_security14*
  .text._ZN23minipod_apiserver_write12pod_security17* .text._ZN23minipod_apiserver_write12pod_security5*
  .text._ZN23minipod_apiserver_write12pod_security6* .text._ZN23minipod_apiserver_write12pod_security8e*
  .text._ZN23minipod_apiserver_write5chain10W* .text._ZN23minipod_apiserver_write5chain16*
  .text._ZN23minipod_apiserver_write5chain6c* .text._ZN23minipod_apiserver_write5chain6e*
  .text._ZN23minipod_apiserver_write5chain6t* .text._ZN23minipod_apiserver_write5chain6u*
  .text._ZN23minipod_apiserver_write5chain9* .text._ZN23minipod_apiserver_write6* .text._ZN23minipod_apiserver_write7*
  .text._ZN23minipod_apiserver_write8registry1* .text._ZN23minipod_apiserver_write8registry4*
  .text._ZN23minipod_apiserver_write8registry6c* .text._ZN23minipod_apiserver_write8registry6rep*
  .text._ZN23minipod_apiserver_write8registry8* .text._ZN23minipod_apiserver_write8registry9*
  .text._ZN23minipod_apiserver_write8res* .text._ZN23minipod_apiserver_write8s*
  .text._ZN23minipod_apiserver_write9admission10* .text._ZN23minipod_apiserver_write9admission11*
  .text._ZN23minipod_apiserver_write9admission12* .text._ZN23minipod_apiserver_write9admission13i*
  .text._ZN23minipod_apiserver_write9admission13p* .text._ZN23minipod_apiserver_write9admission13s*
  .text._ZN23minipod_apiserver_write9admission15* .text._ZN23minipod_apiserver_write9admission8exposure10*
  .text._ZN23minipod_apiserver_write9admission8exposure2* .text._ZN23minipod_apiserver_write9admission8exposure5*
  .text._ZN23minipod_apiserver_write9admission8p* .text._ZN23minipod_apiserver_write9admission8s*
  .text._ZN23minipod_apiserver_write9admission9addresses12* .text._ZN23minipod_apiserver_write9admission9addresses14*
  .text._ZN23minipod_apiserver_write9admission9addresses16* .text._ZN23minipod_apiserver_write9admission9addresses6*
  .text._ZN25* .text._ZN3* .text._ZN44* .text._ZN45* .text._ZN48* .text._ZN4core3o* .text._ZN4core3ptr10*
  .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13* .text._ZN4core3ptr14* .text._ZN4core3ptr15*
  .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr2* .text._ZN4core3ptr4*
  .text._ZN4core3ptr50* .text._ZN4core3ptr54* .text._ZN4core3ptr56* .text._ZN4core3ptr58* .text._ZN4core3ptr6*
  .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4iter6traits8iterator8Iterator3*
  .text._ZN4core5slice4sort6sh* .text._ZN4h* .text._ZN5alloc11collections5btree3map2*
  .text._ZN5alloc11collections5btree3s* .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7* .text._ZN5prost8encoding4*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5*
  .text._ZN5prost8encoding9* .text._ZN5tokio4* .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task7*
  .text._ZN5ton* .text._ZN61* .text._ZN63_$LT$A$u20$as$u20$core..slice..cmp..SlicePartialEq$LT$B$GT$$GT$17equa*
  .text._ZN63_$LT$s* .text._ZN65* .text._ZN67* .text._ZN68* .text._ZN70* .text._ZN71* .text._ZN72* .text._ZN73*
  .text._ZN74* .text._ZN75* .text._ZN76* .text._ZN79* .text._ZN83* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN87* .text._ZN88*
  .text._ZN89_$LT$e* .text._ZN8i* .text._ZN90* .text._ZN91* .text._ZN92* .text._ZN93* .text._ZN96* .text._ZN98*
  .text._ZN99* .text._ZN9h* .text.u*)
*libminipod_backup-*( .text._R* .text._ZN5b* .text.unlikely._ZN5*)
*libminipod_client-*( .text._R* .text._ZN10* .text._ZN11* .text._ZN12* .text._ZN130* .text._ZN132*
  .text._ZN144_$LT$tonic..transport..channel..service..connection..MakeSendRequest* .text._ZN14minipod_client10*
  .text._ZN14minipod_client5calls48_$LT$impl$u20$minipod_client..client..Client$GT* .text._ZN14minipod_client5w*
  .text._ZN14minipod_client6c* .text._ZN14minipod_client6daemon10* .text._ZN14minipod_client6daemon11DaemonLogin4*
  .text._ZN14minipod_client6daemon15r* .text._ZN14minipod_client6daemon16* .text._ZN14minipod_client7*
  .text._ZN14minipod_client9* .text._ZN15* .text._ZN16* .text._ZN2h25c* .text._ZN2h25proto10connection22*
  .text._ZN2h25proto10connection27Connection$LT$T$C$P$C$B$GT$4poll17h* .text._ZN2h25proto7streams1*
  .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6* .text._ZN2h25proto7streams7*
  .text._ZN2h25s* .text._ZN2h26* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr40*
  .text._ZN4core3ptr41* .text._ZN4core3ptr44* .text._ZN4core3ptr46* .text._ZN4core3ptr47* .text._ZN4core3ptr48*
  .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core3s* .text._ZN4h* .text._ZN5b* .text._ZN5h* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5merge17h* .text._ZN5prost8encoding9btree_map1*
  .text._ZN5t* .text._ZN61* .text._ZN65* .text._ZN67* .text._ZN68* .text._ZN69* .text._ZN6r* .text._ZN70_$LT$a*
  .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT*
  .text._ZN70_$LT$minipod_proto..v1..o* .text._ZN71* .text._ZN72*
  .text._ZN73_$LT$minipod_proto..v1..NodeStatus$u20$as$u20$prost..message..Message*
  .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN7t* .text._ZN80* .text._ZN82*
  .text._ZN83_$LT$m* .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code* .text._ZN84*
  .text._ZN88* .text._ZN89* .text._ZN90* .text._ZN91* .text._ZN92*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN95* .text._ZN97*
  .text._ZN98* .text._ZN99*)
*libminipod_clock-*( .text*)
*libminipod_cluster_images-*( .text._ZN108* .text._ZN10serde_core2* .text._ZN10serde_core3* .text._ZN10serde_json3*
  .text._ZN10serde_json5value2de11visit_array17h*
  .text._ZN10serde_json5value2de135_$LT$impl$u20$serde_core..de..Deserializer$u20$* .text._ZN10serde_json5value2de8*
  .text._ZN10serde_json5value3* .text._ZN11* .text._ZN13* .text._ZN18* .text._ZN22minipod_cluster_images6object17*
  .text._ZN4core3* .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree4node1*
  .text._ZN5alloc11collections5btree4node2* .text._ZN5b* .text._ZN5s* .text._ZN6* .text._ZN80* .text._ZN82*
  .text._ZN84* .text._ZN86* .text._ZN87* .text._ZN8i*
  .text._ZN98_$LT$$RF$mut$u20$serde_json..de..Deserializer$LT$R$GT$$u20$as$u20$ser* .text._ZN98_$LT$s* .text._ZN99*
  .text._ZN9h*)
*libminipod_columns-*( .text._ZN108* .text._ZN10serde_json5value1*
  .text._ZN10serde_json5value2de135_$LT$impl$u20$serde_core..de..Deserializer$u20$* .text._ZN10serde_json5value2de8*
  .text._ZN4* .text._ZN6* .text._ZN8*)
*libminipod_component_base-*( .text._R* .text._ZN106* .text._ZN113* .text._ZN115*
  .text._ZN124_$LT$tracing_subscriber..fmt..fmt_layer..Layer$LT$S$C$N$C$E$C$W$GT$$* .text._ZN12t*
  .text._ZN130_$LT$tracing_subscriber..filter..layer_filters..Filtered$LT$L$C$F$C$* .text._ZN18*
  .text._ZN22minipod_component_base10* .text._ZN22minipod_component_base15* .text._ZN22minipod_component_base2*
  .text._ZN22minipod_component_base5* .text._ZN22minipod_component_base6* .text._ZN22minipod_component_base7*
  .text._ZN22minipod_component_base8* .text._ZN22minipod_component_base9telemetry1*
  .text._ZN22minipod_component_base9telemetry4* .text._ZN22minipod_component_base9telemetry5*
  .text._ZN22minipod_component_base9telemetry9* .text._ZN3std2* .text._ZN3std3* .text._ZN3std4sync4o* .text._ZN3std6*
  .text._ZN4core3ptr10* .text._ZN4core3ptr11* .text._ZN4core3ptr2* .text._ZN4core5slice4sort6* .text._ZN4core6*
  .text._ZN5* .text._ZN85* .text._ZN94* .text.u*)
*libminipod_compose-*( .text._R*)
*libminipod_compose_file-*( .text._R* .text._ZN4core5slice2*)
*libminipod_controllers-*( .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it*
  .text._ZN103* .text._ZN104* .text._ZN105* .text._ZN106_$LT$core..iter..adapters..G*
  .text._ZN106_$LT$core..iter..adapters..chain..Chain$LT$A$C$B$GT$$u20$as$u20$core*
  .text._ZN106_$LT$serde..private..de..content..ContentDeserializer$LT$E$GT$$u20$a* .text._ZN108* .text._ZN109*
  .text._ZN10serde_core3ser10* .text._ZN10serde_core3ser12* .text._ZN10serde_json5value3*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN113* .text._ZN114*
  .text._ZN115* .text._ZN116* .text._ZN118* .text._ZN12* .text._ZN136* .text._ZN137* .text._ZN13minipod_proto1*
  .text._ZN14* .text._ZN17minipod_a* .text._ZN17minipod_decisions4* .text._ZN17minipod_decisions5*
  .text._ZN19minipod_controllers10deployment1* .text._ZN19minipod_controllers10deployment4*
  .text._ZN19minipod_controllers10deployment6* .text._ZN19minipod_controllers10deployment7desired15D*
  .text._ZN19minipod_controllers10deployment7guarded16* .text._ZN19minipod_controllers10deployment7guarded8*
  .text._ZN19minipod_controllers10deployment7h* .text._ZN19minipod_controllers10deployment7s*
  .text._ZN19minipod_controllers10deployment9* .text._ZN19minipod_controllers10wake_check1*
  .text._ZN19minipod_controllers11* .text._ZN19minipod_controllers12* .text._ZN19minipod_controllers14*
  .text._ZN19minipod_controllers4* .text._ZN19minipod_controllers5sleep8* .text._ZN19minipod_controllers7n*
  .text._ZN19minipod_controllers7sources1* .text._ZN19minipod_controllers7sources4*
  .text._ZN19minipod_controllers7sources6* .text._ZN19minipod_controllers7sources8*
  .text._ZN19minipod_controllers7volumes10* .text._ZN19minipod_controllers7volumes11attachments8*
  .text._ZN19minipod_controllers7volumes11p* .text._ZN19minipod_controllers7volumes5*
  .text._ZN19minipod_controllers7volumes6* .text._ZN19minipod_controllers7volumes8*
  .text._ZN19minipod_controllers7volumes9* .text._ZN19minipod_controllers8c* .text._ZN19minipod_controllers8t*
  .text._ZN19minipod_controllers8w* .text._ZN19minipod_controllers9* .text._ZN3* .text._ZN4core3c*
  .text._ZN4core3ops8function5F* .text._ZN4core3ops8function5impls79_$LT$impl$u20$core..ops..function..FnMut$LT$A*
  .text._ZN4core3ops8function6* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr4*
  .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9*
  .text._ZN4core4* .text._ZN4core5a* .text._ZN4core5slice4sort6shared9smallsort11* .text._ZN4core6* .text._ZN52*
  .text._ZN53* .text._ZN5alloc11collections5btree1* .text._ZN5alloc11collections5btree3f*
  .text._ZN5alloc11collections5btree3map25B* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc11collections5btree3map3* .text._ZN5alloc11collections5btree3map5*
  .text._ZN5alloc11collections5btree4node11* .text._ZN5alloc11collections5btree4node12*
  .text._ZN5alloc11collections5btree4node20* .text._ZN5alloc11collections5btree6a*
  .text._ZN5alloc11collections5btree6remove25* .text._ZN5alloc11collections5btree6remove26*
  .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections5btree8* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$10*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16extend_desugared17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc3vec16i* .text._ZN5alloc3vec9* .text._ZN5alloc5*
  .text._ZN5serde7private2de7content2* .text._ZN6* .text._ZN7* .text._ZN84* .text._ZN85* .text._ZN86_$LT$a*
  .text._ZN86_$LT$m* .text._ZN86_$LT$serde_json..value..ser..SerializeV* .text._ZN91* .text._ZN94* .text._ZN97*
  .text._ZN98_$LT$c* .text._ZN99_$LT$a* .text._ZN99_$LT$s* .text._ZN9hashbrown1* .text._ZN9hashbrown3m*
  .text._ZN9hashbrown3r* .text.unlikely._ZN3*
  .text.unlikely._ZN9hashbrown3raw21RawTable$LT$T$C$A$GT$14reserve_rehash17h*)
*libminipod_decisions-*( .text._R* .text._ZN101*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN104* .text._ZN108*
  .text._ZN10s* .text._ZN115* .text._ZN116* .text._ZN17minipod_api_types6*
  .text._ZN17minipod_api_types7content22ParsedContent$LT$T$GT$7of_json17h* .text._ZN17minipod_decisions10*
  .text._ZN17minipod_decisions14s* .text._ZN17minipod_decisions4* .text._ZN17minipod_decisions5o*
  .text._ZN17minipod_decisions5quota1* .text._ZN17minipod_decisions5sleep1* .text._ZN17minipod_decisions5sleep6*
  .text._ZN17minipod_decisions5sleep7* .text._ZN17minipod_decisions5sleep8* .text._ZN17minipod_decisions7c*
  .text._ZN17minipod_decisions7v* .text._ZN17minipod_decisions8exposure1* .text._ZN17minipod_decisions8exposure4*
  .text._ZN17minipod_decisions8exposure8* .text._ZN17minipod_decisions8policies7*
  .text._ZN17minipod_decisions8policies8Resolver11* .text._ZN17minipod_decisions8policies8Resolver12*
  .text._ZN17minipod_decisions9t* .text._ZN3* .text._ZN4core3o* .text._ZN4core3ptr10* .text._ZN4core3ptr11*
  .text._ZN4core3ptr12* .text._ZN4core3ptr45* .text._ZN4core3ptr5* .text._ZN4core3ptr62* .text._ZN4core3ptr68*
  .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4core6* .text._ZN4j*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6r* .text._ZN5alloc11collections5btree3map25I*
  .text._ZN5alloc3* .text._ZN61* .text._ZN63* .text._ZN65* .text._ZN67_$LT$$* .text._ZN67_$LT$m* .text._ZN68*
  .text._ZN7* .text._ZN83* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN88_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN8i* .text._ZN91_$LT$c*
  .text._ZN91_$LT$serde_json..ser..Compound$LT$W$C$F$GT$$u20$as$u20$serde_core..se* .text._ZN96* .text._ZN97*
  .text.unlikely._ZN3* .text.unlikely._ZN5*)
*libminipod_diagnosis-*( .text._R* .text._ZN102* .text._ZN103* .text._ZN106* .text._ZN11* .text._ZN12*
  .text._ZN17minipod_diagnosis3* .text._ZN17minipod_diagnosis4* .text._ZN17minipod_diagnosis5*
  .text._ZN17minipod_diagnosis6* .text._ZN17minipod_diagnosis7* .text._ZN17minipod_diagnosis9* .text._ZN4core3*
  .text._ZN4core5a* .text._ZN5alloc11collections5btree3* .text._ZN5alloc11collections5btree4* .text._ZN5alloc3*
  .text._ZN7* .text._ZN8* .text._ZN9*)
*libminipod_fs-*( .text*)
*libminipod_identity-*( .text._R* .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN104* .text._ZN105* .text._ZN106*
  .text._ZN108* .text._ZN11* .text._ZN12* .text._ZN14* .text._ZN16minipod_identity10kubeconfig10Kubeconfig1*
  .text._ZN16minipod_identity10kubeconfig10Kubeconfig4* .text._ZN16minipod_identity10kubeconfig10Kubeconfig5p*
  .text._ZN16minipod_identity10kubeconfig10Kubeconfig7* .text._ZN16minipod_identity10kubeconfig12*
  .text._ZN16minipod_identity10kubeconfig5*
  .text._ZN16minipod_identity10kubeconfig7resolve58_$LT$impl$u20$minipod_identity.*
  .text._ZN16minipod_identity10kubeconfig7resolve8* .text._ZN16minipod_identity10kubeconfig7t*
  .text._ZN16minipod_identity10kubeconfig9* .text._ZN16minipod_identity11* .text._ZN16minipod_identity12*
  .text._ZN16minipod_identity3* .text._ZN16minipod_identity4rbac1* .text._ZN16minipod_identity4rbac4*
  .text._ZN16minipod_identity4rbac5* .text._ZN16minipod_identity4rbac6* .text._ZN16minipod_identity4rbac8*
  .text._ZN16minipod_identity4rbac9* .text._ZN16minipod_identity4u* .text._ZN16minipod_identity5token1*
  .text._ZN16minipod_identity5token6* .text._ZN16minipod_identity5token8TokenKey4*
  .text._ZN16minipod_identity5token8TokenKey8* .text._ZN16minipod_identity7*
  .text._ZN16minipod_identity9authority20CertificateAuthority3*
  .text._ZN16minipod_identity9authority20CertificateAuthority5*
  .text._ZN16minipod_identity9authority20CertificateAuthority7*
  .text._ZN16minipod_identity9authority20CertificateAuthority8* .text._ZN16minipod_identity9authority6* .text._ZN3*
  .text._ZN44* .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4core5slice4sort6sh*
  .text._ZN4core5slice4sort6stable1* .text._ZN4core5slice4sort6stable5* .text._ZN4core5slice4sort8* .text._ZN5a*
  .text._ZN5r* .text._ZN5t* .text._ZN5y* .text._ZN6* .text._ZN7* .text._ZN80* .text._ZN81* .text._ZN82*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN87* .text._ZN88*
  .text._ZN89* .text._ZN8i* .text._ZN9* .text.u*)
*libminipod_installation-*( .text._R* .text._ZN4core3* .text._ZN5* .text._ZN9*)
*libminipod_kube_schema-*( .text._R* .text._ZN102* .text._ZN106* .text._ZN108* .text._ZN10serde_core2*
  .text._ZN10serde_json2* .text._ZN10serde_json5value2de82*
  .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f* .text._ZN10serde_json5value3*
  .text._ZN111* .text._ZN12* .text._ZN19minipod_kube_schema10r* .text._ZN19minipod_kube_schema10t*
  .text._ZN19minipod_kube_schema10validation3* .text._ZN19minipod_kube_schema10validation5*
  .text._ZN19minipod_kube_schema10validation7o* .text._ZN19minipod_kube_schema10validation7s*
  .text._ZN19minipod_kube_schema10validation8* .text._ZN19minipod_kube_schema11*
  .text._ZN19minipod_kube_schema14managed_fields1* .text._ZN19minipod_kube_schema14managed_fields3*
  .text._ZN19minipod_kube_schema17semantic_equality1* .text._ZN19minipod_kube_schema17semantic_equality23*
  .text._ZN19minipod_kube_schema17semantic_equality3* .text._ZN19minipod_kube_schema5* .text._ZN19minipod_kube_schema6*
  .text._ZN19minipod_kube_schema8d* .text._ZN19minipod_kube_schema8e* .text._ZN19minipod_kube_schema8t*
  .text._ZN19minipod_kube_schema9d* .text._ZN19minipod_kube_schema9g* .text._ZN3* .text._ZN49* .text._ZN4core3o*
  .text._ZN4core3ptr1* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3s* .text._ZN4core4h* .text._ZN4core5slice4sort6sh* .text._ZN4core5slice4sort8unstable7*
  .text._ZN4core5slice4sort8unstable9* .text._ZN5alloc1* .text._ZN6* .text._ZN7* .text._ZN80* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN8i* .text._ZN9* .text.u*)
*libminipod_nodeagent-*( .text._R* .text._ZN100*
  .text._ZN102_$LT$core..iter..adapters..map..Map$LT$I$C$F$GT$$u20$as$u20$core..it* .text._ZN102_$LT$tokio_*
  .text._ZN103_$LT$f* .text._ZN106_$LT$core..iter..adapters..chain..Chain$LT$A$C$B$GT$$u20$as$u20$core*
  .text._ZN10serde_json5value8* .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_*
  .text._ZN12clap_builder4* .text._ZN12clap_builder7* .text._ZN12f* .text._ZN12t* .text._ZN132_$LT$a*
  .text._ZN137_$LT$alloc..collections..btree..dedup_sorted_iter..DedupSortedIter$L* .text._ZN13minipod_proto10*
  .text._ZN142* .text._ZN16* .text._ZN2h25proto7* .text._ZN36* .text._ZN3n* .text._ZN3std2f* .text._ZN3std4sync6*
  .text._ZN44* .text._ZN45* .text._ZN4core3ops8function2*
  .text._ZN4core3ops8function5impls79_$LT$impl$u20$core..ops..function..FnMut$LT$A* .text._ZN4core3ops8function6*
  .text._ZN4core3ptr100* .text._ZN4core3ptr103* .text._ZN4core3ptr105* .text._ZN4core3ptr106* .text._ZN4core3ptr107*
  .text._ZN4core3ptr109* .text._ZN4core3ptr11* .text._ZN4core3ptr12* .text._ZN4core3ptr13* .text._ZN4core3ptr15*
  .text._ZN4core3ptr16* .text._ZN4core3ptr19* .text._ZN4core3ptr20* .text._ZN4core3ptr27* .text._ZN4core3ptr29*
  .text._ZN4core3ptr31* .text._ZN4core3ptr37* .text._ZN4core3ptr38* .text._ZN4core3ptr40* .text._ZN4core3ptr42*
  .text._ZN4core3ptr45* .text._ZN4core3ptr46* .text._ZN4core3ptr47* .text._ZN4core3ptr49* .text._ZN4core3ptr50*
  .text._ZN4core3ptr51* .text._ZN4core3ptr52* .text._ZN4core3ptr53* .text._ZN4core3ptr54* .text._ZN4core3ptr55*
  .text._ZN4core3ptr56* .text._ZN4core3ptr57* .text._ZN4core3ptr58* .text._ZN4core3ptr59* .text._ZN4core3ptr60*
  .text._ZN4core3ptr61* .text._ZN4core3ptr62* .text._ZN4core3ptr64* .text._ZN4core3ptr65* .text._ZN4core3ptr66*
  .text._ZN4core3ptr67* .text._ZN4core3ptr69* .text._ZN4core3ptr70* .text._ZN4core3ptr73* .text._ZN4core3ptr75*
  .text._ZN4core3ptr78* .text._ZN4core3ptr8* .text._ZN4core3ptr91* .text._ZN4core3ptr92* .text._ZN4core3ptr95*
  .text._ZN4core3ptr97* .text._ZN4core4* .text._ZN4core5e* .text._ZN4core5slice4sort6shared9smallsort11insert_tail17h*
  .text._ZN4core5slice4sort6shared9smallsort12sort4_stable17h*
  .text._ZN4core5slice4sort6shared9smallsort19bidirectional_merge17h*
  .text._ZN4core5slice4sort6shared9smallsort31small_sort_general_with_scratch17h*
  .text._ZN4core5slice4sort6stable5merge19MergeState$LT$T$GT$1* .text._ZN4core5slice4sort6stable5merge5merge17h*
  .text._ZN4h* .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$3*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5entry17h*
  .text._ZN5alloc11collections5btree4node20*
  .text._ZN5alloc11collections5btree4node210Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree6search142_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6search91_$LT$impl$u20$alloc..collections..btr*
  .text._ZN5alloc11collections5btree8navigate263_$LT$impl$u20$alloc..collections..*
  .text._ZN5alloc11collections5btree8navigate3* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$16i* .text._ZN5alloc4sync12*
  .text._ZN5alloc4sync16Arc$LT$T$C$A$GT$9drop_slow17h* .text._ZN5alloc5* .text._ZN5alloc7* .text._ZN5b*
  .text._ZN5hyper5proto2h14conn5* .text._ZN5hyper5proto2h14r* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5*
  .text._ZN5prost8encoding6* .text._ZN5prost8encoding7message11* .text._ZN5prost8encoding7message6encode17h*
  .text._ZN5prost8encoding8* .text._ZN5prost8encoding9* .text._ZN5tokio4sync4mpsc4c* .text._ZN5tokio4sync4mpsc4l*
  .text._ZN5tokio4sync4mpsc5* .text._ZN5tokio4sync5watch15* .text._ZN5tokio4sync5watch17* .text._ZN5tokio4sync5watch7*
  .text._ZN5tokio4sync7* .text._ZN5tokio4ti* .text._ZN5tokio4u* .text._ZN5tokio7runtime2*
  .text._ZN5tonic5codec6decode18Streaming$LT$T$GT$1* .text._ZN5tonic5codec6encode2* .text._ZN61*
  .text._ZN63_$LT$A$u20$as$u20$core..slice..cmp..SlicePartialEq$LT$B$GT$$GT$17equa* .text._ZN65*
  .text._ZN67_$LT$alloc..vec..Vec$LT$T$C$A$GT$$u20$as$u20$core..clone..Clone$GT$5c* .text._ZN67_$LT$m*
  .text._ZN68_$LT$a* .text._ZN68_$LT$m* .text._ZN69_$LT$minipod_proto..v1..V* .text._ZN69_$LT$t* .text._ZN6r*
  .text._ZN70_$LT$alloc..b* .text._ZN70_$LT$alloc..v* .text._ZN70_$LT$minipod_proto..v1..O*
  .text._ZN70_$LT$minipod_proto..v1..PodSpec$u20$as$u20$prost..message..Message$GT* .text._ZN71* .text._ZN72_$LT$a*
  .text._ZN72_$LT$minipod_proto..v1..Con* .text._ZN72_$LT$minipod_proto..v1..I*
  .text._ZN72_$LT$minipod_proto..v1..PodS* .text._ZN73_$LT$P* .text._ZN73_$LT$minipod_proto..v1..L*
  .text._ZN73_$LT$minipod_proto..v1..N* .text._ZN73_$LT$minipod_proto..v1..O* .text._ZN74_$LT$minipod_proto..v1..E*
  .text._ZN74_$LT$minipod_proto..v1..N* .text._ZN74_$LT$minipod_proto..v1..P* .text._ZN74_$LT$minipod_proto..v1..V*
  .text._ZN75_$LT$minipod_proto..v1..E* .text._ZN75_$LT$minipod_proto..v1..P* .text._ZN75_$LT$minipod_proto..v1..Se*
  .text._ZN76_$LT$c* .text._ZN76_$LT$minipod_proto..v1..H* .text._ZN76_$LT$minipod_proto..v1..N*
  .text._ZN76_$LT$minipod_proto..v1..P* .text._ZN77_$LT$minipod_proto..v1..C* .text._ZN77_$LT$minipod_proto..v1..N*
  .text._ZN78_$LT$minipod_proto..v1..C* .text._ZN78_$LT$minipod_proto..v1..H* .text._ZN78_$LT$t*
  .text._ZN79_$LT$minipod_p* .text._ZN80_$LT$minipod_p* .text._ZN81_$LT$minipod_proto..v1..P* .text._ZN81_$LT$tokio..s*
  .text._ZN82_$LT$t* .text._ZN84_$LT$minipod_pr* .text._ZN84_$LT$t* .text._ZN86_$LT$a*
  .text._ZN87_$LT$core..future..poll_fn..PollFn$LT$F$GT$$u20$as$u20$core..future..* .text._ZN87_$LT$tokio..i*
  .text._ZN87_$LT$tokio..time..timeout..Timeout$LT$T$GT$$u20$as$u20$core..future..* .text._ZN88_$LT$m*
  .text._ZN89_$LT$a* .text._ZN89_$LT$t* .text._ZN90_$LT$minipod_p* .text._ZN91* .text._ZN92* .text._ZN93_$LT$h*
  .text._ZN94_$LT$s* .text._ZN96_$LT$m*
  .text._ZN96_$LT$tokio..runtime..task..join..JoinHandle$LT$T$GT$$u20$as$u20$core.* .text._ZN97*
  .text._ZN9hashbrown3raw1* .text._ZN9hashbrown3raw2* .text._ZN9ht*)
*libminipod_nodeagent_dns-*( .text._R* .text._ZN4core3ptr6* .text._ZN4core3ptr8* .text._ZN4core5slice4sort6sh*
  .text._ZN5prost8encoding6* .text._ZN75_$LT$minipod_proto..v1..ServiceRoute$u20$as$u20$prost..message..Messa*
  .text._ZN76* .text._ZN8* .text._ZN9* .text.u*)
*libminipod_nodeagent_gateway-*( .text._R* .text._ZN10s* .text._ZN15* .text._ZN2h25f* .text._ZN3std3*
  .text._ZN4core3ptr11* .text._ZN4core3ptr13* .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr50*
  .text._ZN4core3ptr51* .text._ZN4core3ptr52* .text._ZN4core3ptr7* .text._ZN4core4* .text._ZN4http6header3map15*
  .text._ZN4http6header4* .text._ZN5alloc11collections9* .text._ZN5alloc4sync16Arc$LT$T$C$A$GT$9drop_slow17h*
  .text._ZN5b* .text._ZN5tokio7runtime4task3raw8* .text._ZN6* .text._ZN76* .text._ZN79* .text._ZN9h*
  .text.unlikely._ZN5*)
*libminipod_nodeagent_image-*( .text._R* .text._ZN10serde_j* .text._ZN16* .text._ZN22* .text._ZN3std2f* .text._ZN3std4*
  .text._ZN4core3ptr1* .text._ZN4core4* .text._ZN4core5slice4sort6shared9smallsort11* .text._ZN4core6* .text._ZN52*
  .text._ZN5alloc11collections5btree3map2* .text._ZN5alloc11collections5btree3s* .text._ZN5alloc11collections5btree8*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc5* .text._ZN5b* .text._ZN7* .text._ZN86* .text._ZN89*
  .text._ZN9c* .text._ZN9hashbrown3map28HashMap$LT$K$C$V$C$S$C$A$GT$1* .text._ZN9hashbrown3r*)
*libminipod_nodeagent_logs-*( .text._R* .text._ZN4core3* .text._ZN4core4* .text._ZN5prost8* .text._ZN6* .text._ZN7*
  .text.u*)
*libminipod_nodeagent_network-*( .text._R* .text._ZN104* .text._ZN10serde_j*
  .text._ZN111_$LT$alloc..vec..Vec$LT$T$GT$$u20$as$u20$alloc..vec..spec_from_iter_* .text._ZN137* .text._ZN13m*
  .text._ZN3n* .text._ZN3std2* .text._ZN3std4p* .text._ZN46* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4core4* .text._ZN4core5slice4sort6stable2* .text._ZN52* .text._ZN53*
  .text._ZN55* .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$1*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5* .text._ZN5alloc11collections5btree4node117*
  .text._ZN5alloc11collections5btree4node12s*
  .text._ZN5alloc11collections5btree4node171Handle$LT$alloc..collections..btree..n*
  .text._ZN5alloc11collections5btree4node9* .text._ZN5alloc11collections5btree8navigate26*
  .text._ZN5alloc11collections5btree8navigate3* .text._ZN5alloc3vec11*
  .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$14extend_trusted17h* .text._ZN5alloc3vec16Vec$LT$T$C$A$GT$7* .text._ZN5alloc4*
  .text._ZN5alloc5* .text._ZN5alloc7* .text._ZN61* .text._ZN7* .text._ZN80* .text._ZN84* .text._ZN95* .text._ZN97*
  .text._ZN99_$LT$c* .text._ZN9h*)
*libminipod_nodeagent_seccomp-*( .text._R* .text._ZN1* .text._ZN4* .text._ZN8*)
*libminipod_nodeagent_storage-*( .text._R* .text._ZN11* .text._ZN2h25codec12framed_write1* .text._ZN2h25f*
  .text._ZN2h25proto10connection27Connection$LT$T$C$P$C$B$GT$3* .text._ZN3* .text._ZN45* .text._ZN4core3ptr1*
  .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core4*
  .text._ZN5alloc11collections5btree4node1* .text._ZN5alloc3* .text._ZN5b* .text._ZN5tok* .text._ZN67* .text._ZN69*
  .text._ZN7* .text._ZN80* .text._ZN83* .text._ZN93* .text._ZN9h*)
*libminipod_page-*( .text._R*)
*libminipod_podshim-*( .text._R* .text._ZN4core3* .text.u*)
*libminipod_preflight-*( .text._R* .text._ZN4*)
*libminipod_proto-*( .text._R* .text._ZN102* .text._ZN104* .text._ZN106_$LT$c* .text._ZN108* .text._ZN10serde_c*
  .text._ZN10serde_json2* .text._ZN10serde_json3*
  .text._ZN10serde_json5value2de83_$LT$impl$u20$serde_core..de..Deserializer$u20$f* .text._ZN10serde_json5value3*
  .text._ZN11* .text._ZN13minipod_proto10c* .text._ZN13minipod_proto10data_kinds1* .text._ZN13minipod_proto10e*
  .text._ZN13minipod_proto10p* .text._ZN13minipod_proto10r* .text._ZN13minipod_proto10s* .text._ZN13minipod_proto10u*
  .text._ZN13minipod_proto11* .text._ZN13minipod_proto12e* .text._ZN13minipod_proto12s* .text._ZN13minipod_proto12t*
  .text._ZN13minipod_proto13e* .text._ZN13minipod_proto15* .text._ZN13minipod_proto18* .text._ZN13minipod_proto19*
  .text._ZN13minipod_proto2v11_8* .text._ZN13minipod_proto2v11_96* .text._ZN13minipod_proto2v11_97*
  .text._ZN13minipod_proto4c* .text._ZN13minipod_proto4f* .text._ZN13minipod_proto4j* .text._ZN13minipod_proto5k*
  .text._ZN13minipod_proto5n* .text._ZN13minipod_proto5rules5* .text._ZN13minipod_proto5rules9*
  .text._ZN13minipod_proto5sleep1* .text._ZN13minipod_proto5sleep7* .text._ZN13minipod_proto5sleep8S*
  .text._ZN13minipod_proto6b* .text._ZN13minipod_proto6cl* .text._ZN13minipod_proto6resize10*
  .text._ZN13minipod_proto6resize11* .text._ZN13minipod_proto6resize13* .text._ZN13minipod_proto6resize14*
  .text._ZN13minipod_proto6resize16* .text._ZN13minipod_proto6resize17* .text._ZN13minipod_proto6resize18*
  .text._ZN13minipod_proto6resize7* .text._ZN13minipod_proto6s* .text._ZN13minipod_proto7h* .text._ZN13minipod_proto7o*
  .text._ZN13minipod_proto7p* .text._ZN13minipod_proto8a* .text._ZN13minipod_proto8d*
  .text._ZN13minipod_proto8manifest1* .text._ZN13minipod_proto8manifest2* .text._ZN13minipod_proto8manifest4t*
  .text._ZN13minipod_proto8manifest4y* .text._ZN13minipod_proto8manifest5* .text._ZN13minipod_proto8manifest6*
  .text._ZN13minipod_proto8manifest8* .text._ZN13minipod_proto8policies9PolicySet8* .text._ZN13minipod_proto8q*
  .text._ZN13minipod_proto8r* .text._ZN13minipod_proto8se* .text._ZN13minipod_proto8sil*
  .text._ZN13minipod_proto8validate1* .text._ZN13minipod_proto8validate3* .text._ZN13minipod_proto8validate4*
  .text._ZN13minipod_proto8validate5* .text._ZN13minipod_proto8validate6c* .text._ZN13minipod_proto8validate6update1*
  .text._ZN13minipod_proto8validate6update4* .text._ZN13minipod_proto8validate6update6*
  .text._ZN13minipod_proto8validate6v* .text._ZN13minipod_proto8validate7* .text._ZN13minipod_proto8validate8*
  .text._ZN13minipod_proto8validate9c* .text._ZN13minipod_proto8validate9r*
  .text._ZN13minipod_proto8validate9validator8* .text._ZN13minipod_proto8validate9validator9Validator6*
  .text._ZN13minipod_proto8validate9validator9Validator7* .text._ZN13minipod_proto9d* .text._ZN13minipod_proto9k*
  .text._ZN13minipod_proto9node_loss1* .text._ZN13minipod_proto9node_loss2* .text._ZN13minipod_proto9node_loss4*
  .text._ZN13minipod_proto9node_loss5* .text._ZN13minipod_proto9r* .text._ZN13saphyr_parser6*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$10* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$11*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$12* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$14*
  .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$17* .text._ZN13saphyr_parser7scanner16Scanner$LT$T$GT$18*
  .text._ZN17* .text._ZN180* .text._ZN181* .text._ZN182_$LT$minipod_proto..v* .text._ZN183* .text._ZN184* .text._ZN44*
  .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr3* .text._ZN4core3ptr5* .text._ZN4core3ptr6*
  .text._ZN4core3ptr7* .text._ZN4core3ptr9* .text._ZN4core4iter6traits8iterator8Iterator4*
  .text._ZN4core4iter6traits8iterator8Iterator8f* .text._ZN4core4iter8* .text._ZN4core5slice4sort6shared9smallsort11*
  .text._ZN59* .text._ZN5alloc11collections5btree3f* .text._ZN5alloc11collections5btree3m*
  .text._ZN5alloc11collections5btree3s* .text._ZN5alloc11collections9* .text._ZN5alloc3* .text._ZN5b*
  .text._ZN5prost8encoding5* .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5merge17h*
  .text._ZN5prost8encoding7message6* .text._ZN5prost8encoding9* .text._ZN61* .text._ZN63* .text._ZN65* .text._ZN67*
  .text._ZN68* .text._ZN69* .text._ZN70* .text._ZN72* .text._ZN73* .text._ZN75_$LT$$* .text._ZN75_$LT$minipod_proto..s*
  .text._ZN75_$LT$minipod_proto..v1..P* .text._ZN76* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN80* .text._ZN81*
  .text._ZN83* .text._ZN84* .text._ZN85*
  .text._ZN86_$LT$core..marker..PhantomData$LT$T$GT$$u20$as$u20$serde_core..de..De* .text._ZN86_$LT$s* .text._ZN87*
  .text._ZN88* .text._ZN89_$LT$serde_json..value..ser..SerializeMap$u20$as$u20$serde_core..ser.* .text._ZN8i*
  .text._ZN90* .text._ZN93* .text._ZN96* .text._ZN98* .text._ZN9h* .text.unlikely._ZN5* .text.unlikely._ZN9*)
*libminipod_release-*( .text._R*)
*libminipod_routing-*( .text._R* .text._ZN15minipod_routing11* .text._ZN15minipod_routing5c* .text._ZN4core3*
  .text._ZN5alloc11collections5btree3*)
*libminipod_scheduler-*( .text._R* .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN104* .text._ZN106* .text._ZN108*
  .text._ZN10s* .text._ZN115* .text._ZN12clap_builder4* .text._ZN12clap_builder6* .text._ZN12clap_builder7*
  .text._ZN13* .text._ZN140* .text._ZN14minipod_client1* .text._ZN14minipod_client5cache14*
  .text._ZN14minipod_client5cache15De* .text._ZN14minipod_client5cache15Driver$LT$K$GT$3*
  .text._ZN14minipod_client5cache19* .text._ZN14minipod_client5cache7* .text._ZN14minipod_client6*
  .text._ZN17minipod_scheduler1* .text._ZN17minipod_scheduler3run14SchedulingLoop1*
  .text._ZN17minipod_scheduler3run14SchedulingLoop2* .text._ZN17minipod_scheduler3run14SchedulingLoop3*
  .text._ZN17minipod_scheduler3run14SchedulingLoop4* .text._ZN17minipod_scheduler3run14SchedulingLoop9*
  .text._ZN17minipod_scheduler3run3* .text._ZN17minipod_scheduler3sim3cli1* .text._ZN17minipod_scheduler4plan12*
  .text._ZN17minipod_scheduler4plan14* .text._ZN17minipod_scheduler4plan4* .text._ZN17minipod_scheduler4plan5*
  .text._ZN17minipod_scheduler4plan6d* .text._ZN17minipod_scheduler4plan7planner1*
  .text._ZN17minipod_scheduler4plan7planner4gang59_$LT$impl$u20$minipod_scheduler.*
  .text._ZN17minipod_scheduler4plan7planner7*
  .text._ZN17minipod_scheduler4plan7preempt53_$LT$impl$u20$minipod_scheduler..plan*
  .text._ZN17minipod_scheduler4plan8s* .text._ZN17minipod_scheduler4plan8t* .text._ZN17minipod_scheduler4plan9*
  .text._ZN17minipod_scheduler6* .text._ZN17minipod_scheduler7p* .text._ZN17minipod_scheduler7queries15*
  .text._ZN17minipod_scheduler7queries6* .text._ZN17minipod_scheduler7v* .text._ZN20* .text._ZN22* .text._ZN3*
  .text._ZN42* .text._ZN4core3o* .text._ZN4core3ptr1* .text._ZN4core3ptr2* .text._ZN4core3ptr3* .text._ZN4core3ptr4*
  .text._ZN4core3ptr50* .text._ZN4core3ptr51* .text._ZN4core3ptr52* .text._ZN4core3ptr53* .text._ZN4core3ptr54*
  .text._ZN4core3ptr55* .text._ZN4core3ptr56* .text._ZN4core3ptr57* .text._ZN4core3ptr58* .text._ZN4core3ptr59*
  .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core4*
  .text._ZN4core5slice4sort6shared9smallsort2* .text._ZN4h* .text._ZN5alloc11collections5btree3map2*
  .text._ZN5alloc11collections5btree3map5entry28* .text._ZN5alloc11collections5btree3map5entry3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt* .text._ZN5alloc3* .text._ZN5alloc4*
  .text._ZN5b* .text._ZN5prost8encoding6* .text._ZN5tokio4* .text._ZN5tokio7runtime4task3raw1*
  .text._ZN5tokio7runtime4task3raw2* .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task3raw7*
  .text._ZN5tokio7runtime4task3raw8* .text._ZN5tokio7runtime4task4* .text._ZN5tokio7runtime4task7* .text._ZN5ton*
  .text._ZN61* .text._ZN63* .text._ZN65* .text._ZN67* .text._ZN68* .text._ZN69_$LT$a* .text._ZN71* .text._ZN72*
  .text._ZN73_$LT$P* .text._ZN75_$LT$F* .text._ZN79* .text._ZN80* .text._ZN81* .text._ZN82* .text._ZN83* .text._ZN85*
  .text._ZN87* .text._ZN88* .text._ZN89_$LT$t* .text._ZN90* .text._ZN92*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN94* .text._ZN96*
  .text._ZN98* .text._ZN9h* .text.unlikely._ZN3* .text.unlikely._ZN4* .text.unlikely._ZN5* .text.unlikely._ZN9*)
*libminipod_scrub-*( .text._R* .text._ZN10* .text._ZN13minipod_scrub4* .text._ZN13minipod_scrub7*
  .text._ZN13minipod_scrub8* .text._ZN13minipod_scrub9* .text._ZN3* .text._ZN4core3* .text._ZN5a* .text._ZN6*
  .text._ZN7* .text._ZN9*)
*libminipod_socket_owner-*( .text*)
*libminipod_spdy-*( .text*)
*libminipod_store-*( .text._R* .text._ZN100* .text._ZN102* .text._ZN104* .text._ZN106_$LT$c* .text._ZN108_$LT$c*
  .text._ZN108_$LT$t* .text._ZN110* .text._ZN111* .text._ZN112* .text._ZN11e* .text._ZN124* .text._ZN125*
  .text._ZN13minipod_store11first_start4* .text._ZN13minipod_store3wal1* .text._ZN13minipod_store3wal3Wal1*
  .text._ZN13minipod_store3wal3Wal5* .text._ZN13minipod_store3wal3Wal6* .text._ZN13minipod_store3wal4*
  .text._ZN13minipod_store3wal5* .text._ZN13minipod_store3wal6* .text._ZN13minipod_store3wal7*
  .text._ZN13minipod_store3wal8* .text._ZN13minipod_store4d* .text._ZN13minipod_store4mvcc3*
  .text._ZN13minipod_store4mvcc4bolt1* .text._ZN13minipod_store4mvcc4bolt4* .text._ZN13minipod_store4mvcc4bolt8*
  .text._ZN13minipod_store4mvcc5* .text._ZN13minipod_store4mvcc7v* .text._ZN13minipod_store4mvcc8*
  .text._ZN13minipod_store4peer3* .text._ZN13minipod_store4peer5* .text._ZN13minipod_store4w*
  .text._ZN13minipod_store5admin6r* .text._ZN13minipod_store5admin7* .text._ZN13minipod_store5admin8*
  .text._ZN13minipod_store5l* .text._ZN13minipod_store5s* .text._ZN13minipod_store5watch3hub3Hub1*
  .text._ZN13minipod_store5watch3hub3Hub2* .text._ZN13minipod_store5watch7* .text._ZN13minipod_store6*
  .text._ZN13minipod_store7etcdapi15* .text._ZN13minipod_store7etcdapi16EtcdApi$LT$R$GT$1*
  .text._ZN13minipod_store7etcdapi16EtcdApi$LT$R$GT$5* .text._ZN13minipod_store7etcdapi16EtcdApi$LT$R$GT$6*
  .text._ZN13minipod_store7etcdapi16EtcdApi$LT$R$GT$8* .text._ZN13minipod_store7etcdapi2*
  .text._ZN13minipod_store7etcdapi5* .text._ZN13minipod_store7etcdapi8services58_$LT$impl$u20$minipod_store..etcdapi.*
  .text._ZN13minipod_store7m* .text._ZN13minipod_store7rec* .text._ZN13minipod_store7replica1*
  .text._ZN13minipod_store7replica3* .text._ZN13minipod_store7replica4c* .text._ZN13minipod_store7replica4open1*
  .text._ZN13minipod_store7replica4open2* .text._ZN13minipod_store7replica4open7*
  .text._ZN13minipod_store7replica4open9* .text._ZN13minipod_store7replica5i*
  .text._ZN13minipod_store7replica5ready65_$LT$impl$u20$minipod_store..replica..co*
  .text._ZN13minipod_store7replica7members10Membership1* .text._ZN13minipod_store7replica7members10Membership4*
  .text._ZN13minipod_store7replica7p* .text._ZN13minipod_store7replica8* .text._ZN13minipod_store7replica9*
  .text._ZN13minipod_store7service4* .text._ZN13minipod_store7service5Store15* .text._ZN13minipod_store7service5Store6*
  .text._ZN13minipod_store7service6* .text._ZN13minipod_store8* .text._ZN13minipod_store9bootstrap1*
  .text._ZN13minipod_store9bootstrap20*
  .text._ZN156_$LT$etcd_client..rpc..pb..etcdserverpb..cluster_server..ClusterServ*
  .text._ZN164_$LT$etcd_client..rpc..pb..etcdserverpb..maintenance_server..Mainten* .text._ZN18* .text._ZN30*
  .text._ZN31* .text._ZN3std2io19default_read_to_end16* .text._ZN3std2io19default_read_to_end17* .text._ZN3std2io5*
  .text._ZN3std2o* .text._ZN3std3* .text._ZN3std4sync4o* .text._ZN42_$LT$$RF$T$u20$as$u20$core..fmt..Debug$GT$3fmt17h*
  .text._ZN4a* .text._ZN4core3o* .text._ZN4core3ptr10* .text._ZN4core3ptr11* .text._ZN4core3ptr12*
  .text._ZN4core3ptr14* .text._ZN4core3ptr16* .text._ZN4core3ptr17* .text._ZN4core3ptr18* .text._ZN4core3ptr19*
  .text._ZN4core3ptr21* .text._ZN4core3ptr23* .text._ZN4core3ptr25* .text._ZN4core3ptr28* .text._ZN4core3ptr29*
  .text._ZN4core3ptr30* .text._ZN4core3ptr34* .text._ZN4core3ptr38* .text._ZN4core3ptr39* .text._ZN4core3ptr40*
  .text._ZN4core3ptr41* .text._ZN4core3ptr42* .text._ZN4core3ptr43* .text._ZN4core3ptr44* .text._ZN4core3ptr45*
  .text._ZN4core3ptr46* .text._ZN4core3ptr47* .text._ZN4core3ptr50* .text._ZN4core3ptr51* .text._ZN4core3ptr53*
  .text._ZN4core3ptr54* .text._ZN4core3ptr55* .text._ZN4core3ptr57* .text._ZN4core3ptr6* .text._ZN4core3ptr7*
  .text._ZN4core3ptr8* .text._ZN4core3ptr9* .text._ZN4core3s* .text._ZN4core4* .text._ZN4h*
  .text._ZN4raft4raft13Raft$LT$T$GT$12* .text._ZN4raft4raft13Raft$LT$T$GT$2* .text._ZN4raft4raft13Raft$LT$T$GT$4*
  .text._ZN4raft8* .text._ZN4s* .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$5*
  .text._ZN5alloc11collections5btree3map25BTreeMap$LT$K$C$V$C$A$GT$6insert17h*
  .text._ZN5alloc11collections5btree3map25I* .text._ZN5alloc11collections5btree6s* .text._ZN5alloc11collections9*
  .text._ZN5alloc4* .text._ZN5b* .text._ZN5prost7message7Message6* .text._ZN5prost8* .text._ZN5tokio4*
  .text._ZN5tokio7runtime4task3raw1* .text._ZN5tokio7runtime4task3raw21drop_join_handle_slow17h*
  .text._ZN5tokio7runtime4task3raw4poll17h* .text._ZN5tokio7runtime4task3raw7* .text._ZN5tokio7runtime4task3raw8*
  .text._ZN5tokio7runtime4task4* .text._ZN5tokio7runtime4task7harness20Harness$LT$T$C$S$GT$8complete17h*
  .text._ZN5tokio7runtime6* .text._ZN5tonic5* .text._ZN5tonic6server4grpc13Grpc$LT$T$GT$12map_response17h* .text._ZN65*
  .text._ZN67* .text._ZN69* .text._ZN73* .text._ZN74* .text._ZN75* .text._ZN78* .text._ZN79* .text._ZN7m* .text._ZN80*
  .text._ZN81* .text._ZN82* .text._ZN83_$LT$tonic_prost..codec..ProstDecoder$LT$U$GT$$u20$as$u20$tonic..code*
  .text._ZN85* .text._ZN86* .text._ZN87_$LT$tr* .text._ZN89* .text._ZN91* .text._ZN92*
  .text._ZN93_$LT$http_body_util..combinators..map_err..MapErr$LT$B$C$F$GT$$u20$as* .text._ZN93_$LT$m* .text._ZN96*
  .text._ZN98* .text._ZN99_$LT$tower..util..map_future..MapFuture$LT$S$C$F$GT$$u20$as$u20$tower* .text._ZN9h*
  .text.unlikely._ZN1* .text.unlikely._ZN3* .text.unlikely._ZN5* .text.unlikely._ZN8* .text.unlikely._ZN9*)
*libminipod_tree_copy-*( .text._R*)
*libminipod_volume_binding-*( .text._ZN1* .text._ZN22minipod_volume_binding3fit1*
  .text._ZN22minipod_volume_binding3fit4* .text._ZN22minipod_volume_binding5* .text._ZN22minipod_volume_binding6v*
  .text._ZN22minipod_volume_binding9* .text._ZN4core3* .text._ZN4core6* .text._ZN5alloc11collections5btree3*
  .text._ZN5alloc11collections5btree6remove259_$LT$impl$u20$alloc..collections..bt*
  .text._ZN5alloc11collections5btree6s* .text._ZN6* .text._ZN7* .text._ZN9*)
*libminiz_oxide-*( .text._RI*)
*libmio-*( .text*)
*libnetlink_packet_core-*( .text*)
*libnetlink_packet_route-*( .text._R* .text._ZN4* .text._ZN5* .text._ZN6* .text._ZN7*)
*libnetlink_packet_sock_diag-*( .text._ZN1*)
*libnetlink_packet_wireguard-*( .text._R* .text._ZN14* .text._ZN4* .text.u*)
*libnetlink_sys-*( .text*)
*libnix-*( .text*)
*libnu_ansi_term-*( .text*)
*libnum_bigint-*( .text*)
*liboid_registry-*( .text*)
*libonce_cell-*( .text*)
*libopentelemetry-*( .text._R* .text._ZN9* .text.u*)
*libopentelemetry_otlp-*( .text._ZN4* .text._ZN5* .text._ZN7* .text._ZN9*)
*libopentelemetry_sdk-*( .text._R* .text._ZN3std6*)
*libpem-*( .text*)
*libpercent_encoding-*( .text*)
*libraft-*( .text._R* .text._ZN1* .text._ZN4c* .text._ZN4raft1* .text._ZN4raft4* .text._ZN4raft6* .text._ZN4raft7*
  .text._ZN4raft9* .text._ZN5* .text._ZN8* .text._ZN9* .text.u*)
*libraft_proto-*( .text._ZN1* .text._ZN3* .text._ZN8*)
*librand-*( .text*)
*librand_chacha-*( .text*)
*librand_core-*( .text*)
*librcgen-*( .text._ZN1* .text._ZN3* .text._ZN4* .text._ZN52* .text._ZN5a* .text._ZN5r* .text._ZN5yasna6writer1*
  .text._ZN5yasna6writer9DERWriter11with_length17h* .text._ZN5yasna6writer9DERWriter2*
  .text._ZN5yasna6writer9DERWriter9* .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*libregex_automata-*( .text._ZN5alloc4* .text.unlikely._ZN5*)
*libregex_syntax-*( .text._R* .text._ZN4core5slice5* .text._ZN5*)
*libreqwest-*( .text._R* .text._ZN109* .text._ZN10t* .text._ZN13* .text._ZN2h25c* .text._ZN2h25f* .text._ZN2h25proto1*
  .text._ZN2h25proto7streams1* .text._ZN2h25proto7streams4* .text._ZN2h25proto7streams5* .text._ZN2h25proto7streams6*
  .text._ZN2h25proto7streams7streams1* .text._ZN2h25proto7streams7streams5* .text._ZN2h25proto7streams7streams7*
  .text._ZN3std6* .text._ZN4core3ptr4* .text._ZN4core3ptr9* .text._ZN4core4* .text._ZN4http1*
  .text._ZN4http6header3map18HeaderMap$LT$T$GT$1* .text._ZN4http6header3map2* .text._ZN4http6header4* .text._ZN4s*
  .text._ZN52* .text._ZN5a* .text._ZN5b* .text._ZN5hyper5proto2h12* .text._ZN5t* .text._ZN62* .text._ZN70* .text._ZN71*
  .text._ZN72_$LT$core..pin..Pin$LT$P$GT$$u20$as$u20$core..future..future..Future$* .text._ZN74* .text._ZN77*
  .text._ZN7t* .text._ZN83* .text._ZN93* .text._ZN94* .text._ZN9h*)
*libring-*( .text* .text._ZN1* .text._ZN4c* .text._ZN4ring2ec1* .text._ZN4ring2ec4* .text._ZN4ring2ec7*
  .text._ZN4ring2i* .text._ZN4ring3c* .text._ZN4ring3rsa7keypair7KeyPair1* .text._ZN4ring4* .text._ZN4ring5*
  .text._ZN4ring6* .text._ZN4ring9* .text._ZN8* .text._ZN9* .text.e* .text.f* .text.ge_m* .text.ge_p*
  .text.ring_core_0_17_14__C* .text.ring_core_0_17_14__L* .text.ring_core_0_17_14__O* .text.ring_core_0_17_14__p*
  .text.ring_core_0_17_14__x25519_f* .text.ring_core_0_17_14__x25519_ge_scalarmult_base*
  .text.ring_core_0_17_14__x25519_p* .text.ring_core_0_17_14__x25519_s* .text.t* .text.unlikely._ZN4ring8* .text.x*)
*libroff-*( .text*)
*librustc_demangle-*( .text._RNvX*)
*librustls-*( .text._ZN100* .text._ZN101* .text._ZN102* .text._ZN105* .text._ZN107* .text._ZN108* .text._ZN11*
  .text._ZN122* .text._ZN13* .text._ZN141* .text._ZN142_$LT$rustls..c* .text._ZN142_$LT$rustls..s* .text._ZN145*
  .text._ZN151* .text._ZN152* .text._ZN153* .text._ZN154* .text._ZN16* .text._ZN3* .text._ZN4core3o*
  .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4core3ptr6* .text._ZN4core3ptr7* .text._ZN4core3ptr8*
  .text._ZN4core4* .text._ZN4core5slice4sort6* .text._ZN4core5slice4sort8* .text._ZN5* .text._ZN69* .text._ZN6rustls1*
  .text._ZN6rustls4c* .text._ZN6rustls4m* .text._ZN6rustls4x* .text._ZN6rustls5e*
  .text._ZN6rustls5tls1312key_schedule11* .text._ZN6rustls5tls1312key_schedule16*
  .text._ZN6rustls5tls1312key_schedule2* .text._ZN6rustls6client1* .text._ZN6rustls6client2*
  .text._ZN6rustls6client5tls13* .text._ZN6rustls6client6* .text._ZN6rustls6client7* .text._ZN6rustls6cr*
  .text._ZN6rustls6server1* .text._ZN6rustls6server2* .text._ZN6rustls6server5h* .text._ZN6rustls6server5tls13*
  .text._ZN6rustls6server7* .text._ZN6rustls6v* .text._ZN6rustls6w* .text._ZN6rustls7* .text._ZN6w* .text._ZN71*
  .text._ZN74* .text._ZN77* .text._ZN78* .text._ZN79* .text._ZN81* .text._ZN82* .text._ZN83* .text._ZN84* .text._ZN85*
  .text._ZN86* .text._ZN87* .text._ZN88* .text._ZN90* .text._ZN91* .text._ZN93* .text._ZN95* .text._ZN96* .text._ZN97*
  .text._ZN98* .text._ZN9h*)
*librustls_native_certs-*( .text._R*)
*librustls_pki_types-*( .text*)
*librusty_s3-*( .text._ZN3*)
*libsaphyr_parser-*( .text*)
*libserde-*( .text*)
*libserde_json-*( .text._ZN100* .text._ZN10serde_json3* .text._ZN10serde_json4* .text._ZN10serde_json5v* .text._ZN5*
  .text._ZN6* .text._ZN7* .text._ZN8* .text._ZN9* .text.u*)
*libsha2-*( .text*)
*libsignal_hook_registry-*( .text*)
*libsocket2-*( .text*)
*libstd-*( .text._RINvMN* .text._RINvMs5* .text._RINvMs_* .text._RINvNtCsgEmfK2I1SDS_4core3ptr13drop_in_placeN*
  .text._RINvNtCsgEmfK2I1SDS_4core3ptr13drop_in_placeS* .text._RINvNtCsj* .text._RINvNtNtNtNtCsj* .text._RINvNv*
  .text._RNC* .text._RNvMNtC* .text._RNvMNtNtC* .text._RNvMNtNtNtC* .text._RNvMNtNtNtNtCsjrHSEGnQ3l9_3std3*
  .text._RNvMs0* .text._RNvMs16* .text._RNvMs2* .text._RNvMs3* .text._RNvMs5* .text._RNvMs8* .text._RNvMsC*
  .text._RNvMsF* .text._RNvMs_NtNtC* .text._RNvMs_NtNtNtCsjrHSEGnQ3l9_3std2* .text._RNvMsi_NtNtNtCsj* .text._RNvMsl*
  .text._RNvMsn* .text._RNvMso* .text._RNvMsr* .text._RNvNtC* .text._RNvNtNtC* .text._RNvNtNtNtC*
  .text._RNvNtNtNtNtCsjrHSEGnQ3l9_3std3* .text._RNvNtNtNtNtN* .text._RNvNv* .text._RNvXN* .text._RNvXs0* .text._RNvXs1*
  .text._RNvXs2* .text._RNvXs3* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXsB*
  .text._RNvXsZ* .text._RNvXs_* .text._RNvXsa* .text._RNvXsb* .text._RNvXsc* .text._RNvXsf* .text._RNvXsi*
  .text._RNvXsj* .text._RNvXso* .text._RNvXsp* .text._RNvXst* .text._RNvY* .text.unlikely._RINvMNtNtCsj*
  .text.unlikely._RINvN* .text.unlikely._RN*)
*libstd_detect-*( .text*)
*libtar-*( .text._R*)
*libtempfile-*( .text*)
*libtokio-*( .text._R* .text._ZN2* .text._ZN3* .text._ZN4* .text._ZN5a* .text._ZN5tokio2* .text._ZN5tokio3*
  .text._ZN5tokio4* .text._ZN5tokio6* .text._ZN5tokio7p* .text._ZN5tokio7runtime1* .text._ZN5tokio7runtime2*
  .text._ZN5tokio7runtime4p* .text._ZN5tokio7runtime4task3* .text._ZN5tokio7runtime4task4*
  .text._ZN5tokio7runtime4task5* .text._ZN5tokio7runtime4task7* .text._ZN5tokio7runtime4ti* .text._ZN5tokio7runtime6*
  .text._ZN5tokio7runtime7* .text._ZN5tokio7runtime8* .text._ZN5tokio7runtime9* .text._ZN6* .text._ZN7* .text._ZN8*
  .text._ZN9* .text.u*)
*libtokio_util-*( .text*)
*libtonic-*( .text._R* .text._ZN107* .text._ZN10t* .text._ZN12* .text._ZN132_$LT$tonic..transport..channel..C*
  .text._ZN15* .text._ZN17* .text._ZN44* .text._ZN4a* .text._ZN4core3o* .text._ZN4core3ptr12* .text._ZN4core3ptr2*
  .text._ZN4core3ptr3* .text._ZN4core3ptr4* .text._ZN4core3ptr5* .text._ZN4h* .text._ZN53* .text._ZN5a* .text._ZN5b*
  .text._ZN5tok* .text._ZN5tonic5* .text._ZN5tonic6* .text._ZN5tonic7* .text._ZN5tonic8*
  .text._ZN5tonic9transport7channel8endpoint8Endpoint6* .text._ZN5tonic9transport7channel8endpoint8Endpoint7*
  .text._ZN5tonic9transport7s* .text._ZN68* .text._ZN6b* .text._ZN7* .text._ZN83* .text._ZN85* .text._ZN87*
  .text._ZN90* .text._ZN93* .text._ZN9h* .text.u*)
*libtonic_health-*( .text*)
*libtonic_prost-*( .text*)
*libtonic_reflection-*( .text._ZN1* .text._ZN3* .text._ZN4* .text._ZN5a* .text._ZN5b* .text._ZN5prost7*
  .text._ZN5prost8encoding10m* .text._ZN5prost8encoding4* .text._ZN5prost8encoding5* .text._ZN5prost8encoding6*
  .text._ZN5prost8encoding7message1* .text._ZN5prost8encoding7message5* .text._ZN5prost8encoding9* .text._ZN7*
  .text._ZN8* .text._ZN9* .text.u*)
*libtonic_types-*( .text._*)
*libtracing-*( .text*)
*libtracing_core-*( .text*)
*libtracing_log-*( .text*)
*libtracing_subscriber-*( .text._ZN10* .text._ZN11* .text._ZN18* .text._ZN8* .text._ZN90* .text._ZN92* .text._ZN94*
  .text._ZN98*)
*libtungstenite-*( .text._R* .text._ZN5*)
*liburl-*( .text._R* .text._ZN3url1* .text._ZN3url4* .text._ZN3url6parser1* .text._ZN3url6parser6Parser10*
  .text._ZN3url6parser6Parser12* .text._ZN3url6parser6Parser16* .text._ZN3url6parser6Parser18*
  .text._ZN3url6parser6Parser2* .text._ZN4* .text._ZN6* .text._ZN7*)
*libuuid-*( .text*)
*libwant-*( .text*)
*libwebpki-*( .text._ZN1* .text._ZN45* .text._ZN4c* .text._ZN5* .text._ZN6webpki1* .text._ZN6webpki3d*
  .text._ZN6webpki4* .text._ZN7* .text._ZN8* .text._ZN9*)
*libx509_parser-*( .text._ZN10* .text._ZN111* .text._ZN112* .text._ZN116* .text._ZN11x509_parser10extensions1*
  .text._ZN11x509_parser10extensions2* .text._ZN11x509_parser10extensions6parser1*
  .text._ZN11x509_parser10extensions6parser2* .text._ZN11x509_parser10extensions6parser3*
  .text._ZN11x509_parser10extensions8* .text._ZN11x509_parser11* .text._ZN11x509_parser3* .text._ZN11x509_parser4*
  .text._ZN11x509_parser7* .text._ZN12* .text._ZN15* .text._ZN18* .text._ZN3* .text._ZN4* .text._ZN5*
  .text._ZN60_$LT$F$u20$as$u20$nom..internal..Parser$LT$I$C$O$C$E$GT$$GT$5parse17h* .text._ZN66* .text._ZN7*
  .text._ZN8* .text._ZN9* .text.u*)
*libxmlparser-*( .text._R*)
*libyasna-*( .text*)
minipod_ordered_code_end = .;
*(.text .text.*)
minipod_code_end = .;
} }
