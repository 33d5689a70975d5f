/* Made by `cargo xtask code-order`; docs/design/code-order.md has the reasons. Each entry has a crate, and the
   beginnings of the names of its functions that run in a quiet cluster. A pattern without a match does no harm. */
/* Bytes of code in the profiled binary, in all and ordered: 57893651 24515860 */
OVERWRITE_SECTIONS { .text : {
minipod_code_start = .;
*libaddr2line-*( .text*)
*liballoc-*( .text*)
*libantlr4rust-*( .text._RINvN* .text._RNvXs0* .text._RNvY*)
*libasn1_rs-*( .text*)
*libatomic_waker-*( .text*)
*libaxum-*( .text*)
*libbase64-*( .text*)
*libbytes-*( .text*)
*libcel-*( .text._RNvMs_*)
*libchacha20-*( .text*)
*libclap_builder-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs_* .text._RINvMsk* .text._RINvN* .text._RINvX*
  .text._RNvMNtN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5*
  .text._RNvMs7* .text._RNvMs_NtNtCs*_12clap_builder4* .text._RNvMs_NtNtCs*_12clap_builder6p* .text._RNvMsd*
  .text._RNvMst* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs4* .text._RNvXs6*
  .text._RNvXsC* .text._RNvXsX* .text._RNvXsZ* .text._RNvXs_* .text._RNvXsb* .text._RNvXsc* .text._RNvXsd*
  .text._RNvXsf* .text._RNvXsh* .text._RNvXsl* .text._RNvXsp* .text._RNvXsr*)
*libclap_complete-*( .text._RINvM* .text._RNvM* .text._RNvXs0*)
*libclap_lex-*( .text*)
*libclap_mangen-*( .text._RINvM* .text._RINvNtC* .text._RNvMs7* .text._RNvX* .text._RNvY*)
*libcore-*( .text._RNC* .text._RNvMN* .text._RNvMs0* .text._RNvMs3* .text._RNvMs5* .text._RNvMs9* .text._RNvMsa*
  .text._RNvMsf* .text._RNvMsu* .text._RNvNtC* .text._RNvNtNtC* .text._RNvNtNtNtC* .text._RNvNv* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7*
  .text._RNvXs8* .text._RNvXs9* .text._RNvXsX* .text._RNvXs_* .text._RNvXsa* .text._RNvXsd* .text._RNvXse*
  .text._RNvXsh* .text._RNvXsi* .text._RNvXsj* .text._RNvXsu* .text.u*)
*libcrc32fast-*( .text*)
*libcurve25519_dalek-*( .text._RI*)
*libdata_encoding-*( .text._RINvCs*_13data_encoding14decode_pad_mutNtB2_2N6*
  .text._RINvCs*_13data_encoding15decode_base_mutNtB2_2N6* .text._RNvMs5_Cs*_13data_encodingNtB5_8Encoding10d*
  .text._RNvMs5_Cs*_13data_encodingNtB5_8Encoding6*)
*libder_parser-*( .text*)
*liberrno-*( .text*)
*libetcd_client-*( .text*)
*libfastrand-*( .text*)
*libform_urlencoded-*( .text*)
*libfutures_core-*( .text*)
*libgetrandom-*( .text*)
*libgimli-*( .text*)
*libh2-*( .text._RI* .text._RNCNvM* .text._RNvMN* .text._RNvMs* .text._RNvN* .text._RNvXs2* .text._RNvXs3*
  .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXs_* .text._RNvXsa* .text._RNvXsc* .text._RNvXse* .text.u*)
*libhickory_proto-*( .text._RNvMs* .text.u*)
*libhttp-*( .text._RNvM* .text._RNvN* .text._RNvX* .text.u*)
*libhttparse-*( .text*)
*libhttpdate-*( .text*)
*libhyper-*( .text._RI* .text._RNvM* .text._RNvN*
  .text._RNvXNtNtNtCs*_5hyper5proto2h14roleNtB2_6ServerNtB4_16Http1Transaction1*
  .text._RNvXNtNtNtCs*_5hyper5proto2h14roleNtB2_6ServerNtB4_16Http1Transaction5* .text._RNvXs0_NtC* .text._RNvXs2*
  .text._RNvXs3* .text._RNvXs5* .text._RNvXs6* .text._RNvXs_* .text._RNvY* .text.unlikely._RI*)
*libhyper_util-*( .text._RI* .text._RNvX* .text._RNvY*)
*libidna-*( .text._RNvC* .text._RNvMs2*)
*libipnet-*( .text._*)
*libitoa-*( .text*)
*libjiff-*( .text._RINvN*)
*libjiff_core-*( .text.u*)
*libjson_patch-*( .text._RI* .text._RNvX*)
*libkube_cel-*( .text._RINvMN* .text._RINvMsk* .text._RNvXs*)
*liblettre-*( .text._RINvM* .text._RINvNtC* .text._RINvNtN* .text._RINvXN* .text._RNvMs0* .text._RNvMs5* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs2* .text._RNvXs4* .text._RNvXse* .text._RNvXsp* .text._RNvXsz*)
*liblibmimalloc_sys-*( .text.__* .text._mi_a* .text._mi_b* .text._mi_c* .text._mi_d* .text._mi_g* .text._mi_i*
  .text._mi_m* .text._mi_o* .text._mi_p* .text._mi_r* .text._mi_s* .text._mi_t* .text._mi_v* .text.c* .text.e*
  .text.mi_a* .text.mi_b* .text.mi_c* .text.mi_f* .text.mi_g* .text.mi_h* .text.mi_m* .text.mi_o* .text.mi_p*
  .text.mi_r* .text.mi_s* .text.mi_t* .text.mi_z* .text.s*)
*liblog-*( .text*)
*liblz4_flex-*( .text*)
*libmatchit-*( .text*)
*libmemchr-*( .text._RNvM* .text._RNvNt* .text._RNvNvNtNtNtCs*_6memchr4arch6x86_646memchr1*
  .text._RNvNvNtNtNtCs*_6memchr4arch6x86_646memchr9*)
*libminictl-*( .text._RNvN* .text._RNvXs1* .text._RNvXs3* .text._RNvXs6* .text._RNvXsB* .text._RNvXsZ* .text._RNvXsj*
  .text._RNvXst* .text._RNvXsv*)
*libminictl_backup-*( .text._RNvXs1A* .text._RNvXsj*)
*libminictl_compose-*( .text._RNvXs1k* .text._RNvXs1w* .text._RNvXsc* .text._RNvXsj* .text._RNvXst*)
*libminictl_core-*( .text._RNc* .text._RNvMNtCs*_4* .text._RNvNtNtCs*_5* .text._RNvXs0_NtNtCs*_5* .text._RNvXs1k*
  .text._RNvXs1w* .text._RNvXs4_NtCs*_17* .text._RNvXsS* .text._RNvXsj* .text._RNvXss* .text._RNvXsu* .text._RNvXsz*)
*libminictl_dashboard-*( .text._RNvNtCs*_5* .text._RNvXs1* .text._RNvXs2*)
*libminictl_machine-*( .text._RNvMs_* .text._RNvNtC* .text._RNvXs1k* .text._RNvXs3* .text._RNvXsZ* .text._RNvXsb*
  .text._RNvXsj* .text._RNvXss* .text._RNvXst* .text._RNvXsv* .text._RNvXsz*)
*libminipod_api_types-*( .text._RINvMN* .text._RINvMs3* .text._RINvMs8* .text._RINvMs_* .text._RINvMsi*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtB*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtCs*_10* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtCs*_13*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtCs*_17* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3Vecy* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtNtC* .text._RINvXN* .text._RINvXs0_NtNtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtN* .text._RINvXs1* .text._RINvXs4*
  .text._RINvXs5_NtCs*_10serde_json2deQINtB6_12DeserializerNtNtB8_4read7StrReadENtNtCs*_10serde_core2d*
  .text._RINvXs5_NtCs*_5* .text._RINvXs6* .text._RINvXs9* .text._RINvXs_* .text._RINvXsb* .text._RINvXsc*
  .text._RINvXsd* .text._RINvXsg* .text._RINvXsi* .text._RINvXso* .text._RINvY* .text._RNC*
  .text._RNvMNtCs*_17minipod_api_types1* .text._RNvMNtCs*_17minipod_api_types6*
  .text._RNvMNtCs*_17minipod_api_types7contentINtB2_13ParsedContentNtNtB4_9generated1*
  .text._RNvMNtCs*_17minipod_api_types7contentINtB2_13ParsedContentNtNtB4_9generated7*
  .text._RNvMNtCs*_17minipod_api_types7n* .text._RNvMNtCs*_17minipod_api_types7s* .text._RNvMs0* .text._RNvMs1*
  .text._RNvMs3* .text._RNvMs5* .text._RNvMs6* .text._RNvMs9* .text._RNvMs_* .text._RNvMsa* .text._RNvMsd*
  .text._RNvMsh* .text._RNvMsk* .text._RNvMsp* .text._RNvMst* .text._RNvMsu* .text._RNvMsv* .text._RNvN* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs17* .text._RNvXs19* .text._RNvXs1B* .text._RNvXs1D* .text._RNvXs1F* .text._RNvXs1H*
  .text._RNvXs1_* .text._RNvXs1b* .text._RNvXs1d* .text._RNvXs1f* .text._RNvXs1r* .text._RNvXs1t* .text._RNvXs1v*
  .text._RNvXs1z* .text._RNvXs2V* .text._RNvXs2X* .text._RNvXs2_* .text._RNvXs2h* .text._RNvXs2l* .text._RNvXs3J*
  .text._RNvXs3L* .text._RNvXs3N* .text._RNvXs3_* .text._RNvXs3v* .text._RNvXs47* .text._RNvXs4L* .text._RNvXs4P*
  .text._RNvXs4_* .text._RNvXs4b* .text._RNvXs4d* .text._RNvXs53* .text._RNvXs55* .text._RNvXs59* .text._RNvXs5B*
  .text._RNvXs5D* .text._RNvXs5F* .text._RNvXs5H* .text._RNvXs5_* .text._RNvXs5b* .text._RNvXs5d* .text._RNvXs5f*
  .text._RNvXs5j* .text._RNvXs5l* .text._RNvXs5r* .text._RNvXs5x* .text._RNvXs5z* .text._RNvXs6* .text._RNvXs78*
  .text._RNvXs7_* .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated11*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated12*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated14*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated15*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated18*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated19*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtB7_9generated8*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtBP*
  .text._RNvXs8_NtCs*_17minipod_api_types5valueINtNtCs*_5alloc3vec3VecNtNtC* .text._RNvXs9* .text._RNvXsA*
  .text._RNvXsH* .text._RNvXsJ* .text._RNvXsL* .text._RNvXsN* .text._RNvXs_C* .text._RNvXs_NtC* .text._RNvXs_NtNtC*
  .text._RNvXs_NtNtN* .text._RNvXsa* .text._RNvXsbE* .text._RNvXsbY* .text._RNvXsb_NtCs*_1*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v11*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v12*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v15*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v16*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v18*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecNtNtCs*_13minipod_proto2v19* .text._RNvXsb_NtCs*_9* .text._RNvXsbk*
  .text._RNvXsbu* .text._RNvXsc* .text._RNvXse* .text._RNvXsh* .text._RNvXsj* .text._RNvXso* .text._RNvXsp*
  .text._RNvXsr* .text._RNvXss* .text._RNvXsu* .text._RNvXsy* .text._RNvY* .text.u*)
*libminipod_apiserver-*( .text._RINvMC* .text._RINvMNtCs*_1* .text._RINvMNtCs*_2* .text._RINvMNtCs*_4*
  .text._RINvMNtCs*_5* .text._RINvMNtCs*_6* .text._RINvMNtNtCs*_1* .text._RINvMNtNtCs*_2* .text._RINvMNtNtCs*_3*
  .text._RINvMNtNtCs*_5tok*
  .text._RINvMNtNtCs*_5tonic6server4grpcINtB3_4GrpcINtNtCs*_11tonic_prost5codec10ProstCodecNtNtCs*_13m*
  .text._RINvMNtNtCs*_5tow* .text._RINvMNtNtNtCs*_1* .text._RINvMNtNtNtCs*_2* .text._RINvMNtNtNtCs*_5a*
  .text._RINvMNtNtNtCs*_5h* .text._RINvMNtNtNtCs*_5t* .text._RINvMNtNtNtN* .text._RINvMs0_NtC* .text._RINvMs0_NtNtC*
  .text._RINvMs0_NtNtNtCs*_1* .text._RINvMs0_NtNtNtCs*_2* .text._RINvMs0_NtNtNtCs*_5a* .text._RINvMs1_NtC*
  .text._RINvMs1_NtNtCs*_12* .text._RINvMs1_NtNtCs*_5* .text._RINvMs1_NtNtN* .text._RINvMs2_NtNtC* .text._RINvMs3*
  .text._RINvMs4* .text._RINvMs5* .text._RINvMs6* .text._RINvMsD* .text._RINvMsK* .text._RINvMsN*
  .text._RINvMs_NtCs*_1* .text._RINvMs_NtCs*_2* .text._RINvMs_NtCs*_4* .text._RINvMs_NtCs*_5* .text._RINvMs_NtNtCs*_1*
  .text._RINvMs_NtNtCs*_4* .text._RINvMs_NtNtCs*_5tonic5codec6decodeINtB5_9StreamingNtNtCs*_13minipod_proto2v115*
  .text._RINvMs_NtNtCs*_5tonic5codec6decodeINtB5_9StreamingNtNtCs*_13minipod_proto2v116* .text._RINvMs_NtNtN*
  .text._RINvMsa* .text._RINvMsh* .text._RINvMsi* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecN* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3Vecu* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3Vecx*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3Vecy* .text._RINvMsm* .text._RINvNtCs*_10* .text._RINvNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueINtC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_6* .text._RINvNtCs*_4core3ptr9drop_glueINtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtB* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNCINvMC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvMNtC* .text._RINvNtCs*_4core3ptr9drop_glueNCINvMNtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvMNtNtCs*_5* .text._RINvNtCs*_4core3ptr9drop_glueNCINvMs*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvN* .text._RINvNtCs*_4core3ptr9drop_glueNCNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvC* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMN* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvN* .text._RINvNtCs*_4core3ptr9drop_glueNCNvXN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvXs* .text._RINvNtCs*_4core3ptr9drop_glueNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_11* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_16* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_19* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_4* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_6*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueS*
  .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtCs*_4r* .text._RINvNtCs*_5* .text._RINvNtNtCs*_10*
  .text._RINvNtNtCs*_12* .text._RINvNtNtCs*_13* .text._RINvNtNtCs*_3* .text._RINvNtNtCs*_4* .text._RINvNtNtCs*_5a*
  .text._RINvNtNtCs*_5prost8encoding7message1* .text._RINvNtNtCs*_5prost8encoding7message5*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtC* .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtN*
  .text._RINvNtNtCs*_5tok* .text._RINvNtNtCs*_5ton* .text._RINvNtNtNtCs*_1* .text._RINvNtNtNtCs*_5s*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3* .text._RINvNtNtNtCs*_5tokio7runtime4task7*
  .text._RINvNtNtNtCs*_5tokio7runtime7* .text._RINvNtNtNtCs*_5tokio7runtime8* .text._RINvNtNtNtNtCs*_1*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RINvNv* .text._RINvXN* .text._RINvXs0_NtC* .text._RINvXs0_NtNtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtB*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtB*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtN* .text._RINvXs1* .text._RINvXs3*
  .text._RINvXs4_NtN*
  .text._RINvXs5_NtCs*_10serde_json2deQINtB6_12DeserializerNtNtB8_4read9SliceReadENtNtCs*_10serde_core* .text._RINvXs6*
  .text._RINvXs8* .text._RINvXs9* .text._RINvXsE* .text._RINvXsF* .text._RINvXs_* .text._RINvXsd* .text._RINvXse*
  .text._RINvXsl* .text._RINvXsn* .text._RINvXsr* .text._RINvXsw* .text._RINvYI*
  .text._RINvYNtNtCs*_13minipod_proto2v115* .text._RINvYNtNtCs*_13minipod_proto2v116* .text._RINvYNtNtN* .text._RINvYQ*
  .text._RNCINvMC* .text._RNCINvMN* .text._RNCINvMs* .text._RNCINvNtCs*_1*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime5* .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner3*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtC*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtNtCs*_17minipod_apiserver1*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtNtCs*_17minipod_apiserver5tasks12*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtNtCs*_17minipod_apiserver5tasks13*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtNtCs*_17minipod_apiserver5tasks5*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtNtCs*_17minipod_apiserver5tasks8* .text._RNCINvNtN*
  .text._RNCNCI* .text._RNCNCNC* .text._RNCNCNvM* .text._RNCNCNvN* .text._RNCNvMC* .text._RNCNvMNtCs*_1*
  .text._RNCNvMNtCs*_22minipod_apiserver_auth1* .text._RNCNvMNtCs*_22minipod_apiserver_auth5* .text._RNCNvMNtCs*_23*
  .text._RNCNvMNtCs*_25* .text._RNCNvMNtNtCs*_17minipod_apiserver1* .text._RNCNvMNtNtCs*_17minipod_apiserver5*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write1* .text._RNCNvMNtNtCs*_23minipod_apiserver_write5*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write8* .text._RNCNvMs0* .text._RNCNvMs1* .text._RNCNvMs3* .text._RNCNvMs_C*
  .text._RNCNvMs_NtCs*_1* .text._RNCNvMs_NtCs*_22* .text._RNCNvMs_NtCs*_25*
  .text._RNCNvMs_NtCs*_28minipod_apiserver_kubernetes4* .text._RNCNvMs_NtCs*_28minipod_apiserver_kubernetes5*
  .text._RNCNvMs_NtN* .text._RNCNvNC* .text._RNCNvNtCs*_13minipod_store7* .text._RNCNvNtCs*_17* .text._RNCNvNtCs*_2*
  .text._RNCNvNtNtCs*_17minipod_apiserver1* .text._RNCNvNtNtCs*_17minipod_apiserver5* .text._RNCNvXN* .text._RNCNvXs0*
  .text._RNCNvXs4* .text._RNCNvXs6* .text._RNCNvXs_NtC* .text._RNCNvXs_NtNtCs*_13minipod_proto2v117e*
  .text._RNCNvXs_NtNtCs*_13minipod_proto2v117identities_serverINtB6_16IdentitiesServerNtNtCs*_22minipo*
  .text._RNCNvXs_NtNtCs*_13minipod_proto2v117s* .text._RNS* .text._RNvMNC* .text._RNvMNtC* .text._RNvMNtNtCs*_12*
  .text._RNvMNtNtCs*_13* .text._RNvMNtNtCs*_17minipod_apiserver1* .text._RNvMNtNtCs*_17minipod_apiserver5*
  .text._RNvMNtNtCs*_17minipod_apiserver7* .text._RNvMNtNtCs*_2* .text._RNvMNtNtNtCs*_12* .text._RNvMNtNtNtCs*_17*
  .text._RNvMNtNtNtCs*_5hyper5proto2h14connINtB2_4ConnINtNtNtNtNtCs*_10hyper_util6server4conn4auto6rew*
  .text._RNvMNtNtNtCs*_5hyper5proto2h18* .text._RNvMNtNtNtCs*_5t* .text._RNvMs0_NtC* .text._RNvMs0_NtNtC*
  .text._RNvMs0_NtNtNtCs*_5a* .text._RNvMs0_NtNtNtCs*_5tokio4*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CellI*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CellNCI*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CellNCN*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessINtNtC*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessINtNtN*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessNCINvN*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessNCN* .text._RNvMs1_NtC* .text._RNvMs1_NtN*
  .text._RNvMs2* .text._RNvMs3* .text._RNvMs4_NtNtCs*_1* .text._RNvMs4_NtNtCs*_5* .text._RNvMs4_NtNtN*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE10*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE12*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE13*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE15*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE16*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE18*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE2*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE3*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE4*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE5*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE8* .text._RNvMs5_NtN*
  .text._RNvMs6* .text._RNvMs7* .text._RNvMs8* .text._RNvMsJ* .text._RNvMsY* .text._RNvMs_NtC* .text._RNvMs_NtNtC*
  .text._RNvMs_NtNtN* .text._RNvMsa* .text._RNvMsc* .text._RNvMsi* .text._RNvMsn* .text._RNvMsz* .text._RNvNtC*
  .text._RNvNtNtC* .text._RNvNtNtN* .text._RNvXC* .text._RNvXNtC* .text._RNvXNtNtCs*_1*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecI*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecN*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecT* .text._RNvXNtNtCs*_5t* .text._RNvXNtNtN*
  .text._RNvXNv* .text._RNvXs0_C* .text._RNvXs0_NtC* .text._RNvXs0_NtNtCs*_1* .text._RNvXs0_NtNtCs*_2*
  .text._RNvXs0_NtNtCs*_4core5* .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCI*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCNC*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCNvM*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCNvNtC*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCNvNtN*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCNvX* .text._RNvXs0_NtNtCs*_5* .text._RNvXs0_NtNtN*
  .text._RNvXs0_Nv* .text._RNvXs1_NtC* .text._RNvXs1_NtNtC* .text._RNvXs1_NtNtN* .text._RNvXs1e* .text._RNvXs1k*
  .text._RNvXs1z* .text._RNvXs2_NtC* .text._RNvXs2_NtNtCs*_1* .text._RNvXs2_NtNtCs*_5tok*
  .text._RNvXs2_NtNtCs*_5tonic5codec6d*
  .text._RNvXs2_NtNtCs*_5tonic5codec6encodeINtB5_10EncodeBodyINtNtCs*_11tonic_prost5codec12ProstEncode*
  .text._RNvXs2_NtNtN* .text._RNvXs3*
  .text._RNvXs4_NtCs*_11tonic_prost5codecINtB5_12ProstEncoderNtNtCs*_13minipod_proto2v11*
  .text._RNvXs4_NtCs*_11tonic_prost5codecINtB5_12ProstEncoderNtNtCs*_13minipod_proto2v12* .text._RNvXs4_NtN*
  .text._RNvXs5_NtNtCs*_12futures_util6stream17futures_unorderedINtB5_16FuturesUnorderedI*
  .text._RNvXs5_NtNtCs*_12futures_util6stream17futures_unorderedINtB5_16FuturesUnorderedNCNC*
  .text._RNvXs5_NtNtCs*_12futures_util6stream17futures_unorderedINtB5_16FuturesUnorderedNCNv* .text._RNvXs5_NtNtCs*_5*
  .text._RNvXs5_NtNtN* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXsK_* .text._RNvXsR*
  .text._RNvXsS* .text._RNvXsY* .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_10* .text._RNvXs_NtNtCs*_12*
  .text._RNvXs_NtNtCs*_13minipod_proto2v117* .text._RNvXs_NtNtCs*_14* .text._RNvXs_NtNtCs*_17*
  .text._RNvXs_NtNtCs*_4core6future6futureINtNtB8_3pin3PinINtNtCs*_5alloc5boxed3BoxNCNvMs_NtC* .text._RNvXs_NtNtCs*_5a*
  .text._RNvXs_NtNtCs*_5tokio4s* .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutI*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCI*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNCNC*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNv* .text._RNvXs_NtNtCs*_5tokio6*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_11tonic_prost5codec12ProstEncod*
  .text._RNvXs_NtNtCs*_5tow* .text._RNvXs_NtNtN* .text._RNvXsb* .text._RNvXsc* .text._RNvXsd* .text._RNvXse*
  .text._RNvXsj* .text._RNvXsk* .text._RNvXsp* .text._RNvXst* .text._RNvXsu* .text._RNvXsw* .text._RNvXsy*
  .text._RNvYI* .text._RNvYN* .text.u*)
*libminipod_apiserver_alerts-*( .text._RINvMs0* .text._RINvMsV* .text._RINvMs_* .text._RINvMsa* .text._RINvMsi*
  .text._RINvMsk* .text._RINvNtC* .text._RINvXs0* .text._RINvXs1* .text._RINvXs_* .text._RINvXsd*
  .text._RNvMNtCs*_24minipod_apiserver_alerts7* .text._RNvMNtCs*_24minipod_apiserver_alerts8* .text._RNvNtC*
  .text._RNvX*)
*libminipod_apiserver_auth-*( .text._RINvM* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNC* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v11*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v16*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v19* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_16*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_5* .text._RINvNtNtCs*_1* .text._RINvNtNtCs*_5prost8encoding6*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v111*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v112*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v115*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v119O*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v14* .text._RINvNtNtCs*_5prost8encoding9*
  .text._RINvNtNtNtC* .text._RINvXNt* .text._RINvXNvNtCs*_13minipod_proto2v11* .text._RINvXs1_*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtB*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtN*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataN* .text._RINvXs4*
  .text._RINvXs6_NtNtCs*_10serde_json5value3serNtB6_12SerializeMapNtNtCs*_10serde_core3ser15SerializeS* .text._RINvXse*
  .text._RINvXsh* .text._RINvYN* .text._RNCN* .text._RNvMNtCs*_22minipod_apiserver_auth1*
  .text._RNvMNtCs*_22minipod_apiserver_auth4* .text._RNvMNtCs*_22minipod_apiserver_auth5*
  .text._RNvMNtCs*_22minipod_apiserver_auth6* .text._RNvMNtCs*_22minipod_apiserver_auth7*
  .text._RNvMNtCs*_22minipod_apiserver_auth9* .text._RNvMNtNtCs*_22minipod_apiserver_auth1* .text._RNvMs0_NtC*
  .text._RNvMs0_NtNtN* .text._RNvMs2* .text._RNvMs_* .text._RNvMsn* .text._RNvNtCs*_22minipod_apiserver_auth10*
  .text._RNvNtCs*_22minipod_apiserver_auth11p* .text._RNvNtCs*_22minipod_apiserver_auth12*
  .text._RNvNtCs*_22minipod_apiserver_auth16* .text._RNvNtCs*_22minipod_apiserver_auth4*
  .text._RNvNtCs*_22minipod_apiserver_auth5* .text._RNvNtCs*_22minipod_apiserver_auth6* .text._RNvNtN* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs_* .text._RNvXst*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofs1_*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofs1c*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofs1g*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofs1h*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofs2*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofsK*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofsi*
  .text._RNvYNCNvNtCs*_22minipod_apiserver_auth11permissions14requirement_ofsn* .text.u*)
*libminipod_apiserver_binding-*( .text._RINvM* .text._RINvNtCs*_4core3ptr9drop_glueA*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v11*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v12* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueS*
  .text._RINvNtNtCs*_5prost8encoding6* .text._RINvNtNtCs*_5prost8encoding7message1*
  .text._RINvNtNtCs*_5prost8encoding7message2* .text._RINvNtNtCs*_5prost8encoding7message5*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeI*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v111*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v112*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v113*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v119*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v12*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v16*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v19* .text._RINvNtNtCs*_5prost8encoding9*
  .text._RINvNtNtNtC* .text._RINvNtNtNtNtCs*_1* .text._RINvNv* .text._RINvX* .text._RINvY* .text._RNCNvMC*
  .text._RNCNvMNtN* .text._RNCNvMs1* .text._RNCNvMs_NtCs*_2* .text._RNCNvN* .text._RNCNvX* .text._RNvMC* .text._RNvMN*
  .text._RNvMs0* .text._RNvMs_NtCs*_25minipod_apiserver_binding1* .text._RNvMs_NtCs*_25minipod_apiserver_binding6*
  .text._RNvMs_NtCs*_25minipod_apiserver_binding7executeNtB6_6Binder13*
  .text._RNvMs_NtCs*_25minipod_apiserver_binding7executeNtB6_6Binder14*
  .text._RNvMs_NtCs*_25minipod_apiserver_binding7executeNtB6_6Binder9* .text._RNvMs_NtN* .text._RNvMsi* .text._RNvMsn*
  .text._RNvMsz* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4*
  .text._RNvXs5* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXsF* .text._RNvXsR*
  .text._RNvXsS* .text._RNvXsV* .text._RNvXs_* .text._RNvXsa* .text._RNvXsb* .text._RNvXsc* .text._RNvXsd*
  .text._RNvXse* .text._RNvXsu* .text._RNvY* .text.u*)
*libminipod_apiserver_cache-*( .text._RINvMs0* .text._RINvMs5* .text._RINvNtC* .text._RINvNtNtCs*_5prost8encoding5*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v19*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v12*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v14*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v19*
  .text._RINvNtNtCs*_5prost8encoding7message6* .text._RINvNtNtCs*_5prost8encoding9* .text._RINvXs1* .text._RINvXs3*
  .text._RINvXs5* .text._RINvY* .text._RNC* .text._RNvMNtC* .text._RNvMNtNtCs*_23minipod_apiserver_cache5e*
  .text._RNvMs0_NtC* .text._RNvMs0_NtNtCs*_23minipod_apiserver_cache5e* .text._RNvMs2* .text._RNvMs4*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache10* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache12*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache13* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache14*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache15* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache16*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache17* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache2*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache3* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache4*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache5* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache7*
  .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache8* .text._RNvMs_Cs*_23minipod_apiserver_cacheNtB4_5Cache9*
  .text._RNvMs_NtCs*_23minipod_apiserver_cache1* .text._RNvMs_NtCs*_23minipod_apiserver_cache5*
  .text._RNvMs_NtCs*_23minipod_apiserver_cache6* .text._RNvMs_NtNtCs*_23minipod_apiserver_cache5e* .text._RNvMsn*
  .text._RNvMsz* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs_* .text._RNvY*
  .text.unlikely._RINvMN* .text.unlikely._RINvMs* .text.unlikely._RN*)
*libminipod_apiserver_cel-*( .text._RINvMN* .text._RINvMs* .text._RINvNtC* .text._RNC* .text._RNvMs2* .text._RNvMs5*
  .text._RNvMs_* .text._RNvXs1* .text._RNvXs3* .text._RNvXsd* .text._RNvXsf* .text._RNvXsi* .text._RNvXsp*)
*libminipod_apiserver_certificates-*( .text._RINvMNtC* .text._RINvMs* .text._RINvN* .text._RINvX* .text._RINvY*
  .text._RNvMs1_* .text._RNvMsi* .text._RNvNtCs*_30minipod_apiserver_certificates4* .text._RNvX*)
*libminipod_apiserver_custom-*( .text._RNvX*)
*libminipod_apiserver_gateway-*( .text._RINvMNtC* .text._RINvMNtN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs3*
  .text._RINvMs5* .text._RINvMs6* .text._RINvMsV* .text._RINvMs_NtC* .text._RINvMs_NtN* .text._RINvMsa* .text._RINvMsc*
  .text._RINvMsi* .text._RINvMsj* .text._RINvMsk* .text._RINvMsm* .text._RINvNtCs*_2* .text._RINvNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNCI*
  .text._RINvNtCs*_4core3ptr9drop_glueNCN* .text._RINvNtCs*_4core3ptr9drop_glueNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtC* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtNtC* .text._RINvXs0*
  .text._RINvXs1* .text._RINvXs_* .text._RINvXsd* .text._RINvY* .text._RNCINvN* .text._RNCNCN* .text._RNCNvMC*
  .text._RNCNvMN* .text._RNCNvMs0* .text._RNCNvMs_C* .text._RNCNvNtC* .text._RNvC* .text._RNvMNtC*
  .text._RNvMNtNtCs*_1* .text._RNvMNtNtCs*_25minipod_apiserver_gateway6* .text._RNvMNtNtN* .text._RNvMs0*
  .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5* .text._RNvMs6* .text._RNvMs_* .text._RNvMsc*
  .text._RNvMsn* .text._RNvMsz* .text._RNvNtN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs5*
  .text._RNvXs6* .text._RNvXs8* .text._RNvXsY* .text._RNvXs_NtNtCs*_5a* .text._RNvXs_NtNtCs*_5tokio4s*
  .text._RNvXs_NtNtCs*_5tokio6* .text._RNvXs_NtNtN* .text._RNvXsb* .text._RNvXsd* .text._RNvXse* .text._RNvXsg*
  .text._RNvXsk* .text._RNvXsp* .text._RNvXsy*)
*libminipod_apiserver_gateway_rules-*( .text._RINvMNtC* .text._RINvMNtNtNtC* .text._RINvMs0_NtC*
  .text._RINvMs0_NtNtNtCs*_5alloc11collections5btree1* .text._RINvMs0_NtNtNtCs*_5alloc11collections5btree6s*
  .text._RINvMs1_* .text._RINvMs3* .text._RINvMs6* .text._RINvMs8* .text._RINvMsK*
  .text._RINvMsN_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut* .text._RINvMsV*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6r* .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6s*
  .text._RINvMsa* .text._RINvMsc* .text._RINvMsd* .text._RINvMsi* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtC* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtN*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecR* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT* .text._RINvMsm*
  .text._RINvNtCs*_1* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtNtCs*_4*
  .text._RINvXs0_NtNtC* .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtBc*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterNtNtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtN* .text._RINvXs1* .text._RINvXs4* .text._RINvXs6*
  .text._RINvXs_* .text._RINvXsd* .text._RINvXsh* .text._RINvYI* .text._RINvYN* .text._RNC* .text._RNvMNtCs*_1*
  .text._RNvMNtCs*_31minipod_apiserver_gateway_rules11g* .text._RNvMNtCs*_31minipod_apiserver_gateway_rules5*
  .text._RNvMNtCs*_31minipod_apiserver_gateway_rules8*
  .text._RNvMNtNtCs*_31minipod_apiserver_gateway_rules11gateway_api1*
  .text._RNvMNtNtCs*_31minipod_apiserver_gateway_rules11gateway_api7o*
  .text._RNvMNtNtCs*_31minipod_apiserver_gateway_rules5* .text._RNvMNtNtCs*_31minipod_apiserver_gateway_rules7explain8*
  .text._RNvMNtNtCs*_31minipod_apiserver_gateway_rules7explain9*
  .text._RNvMs0_NtCs*_31minipod_apiserver_gateway_rules7ingressNtB5_7Ingress4* .text._RNvMs1_NtCs*_3*
  .text._RNvMs1_NtCs*_4* .text._RNvMs4* .text._RNvMs5* .text._RNvMs6*
  .text._RNvMs_NtCs*_31minipod_apiserver_gateway_rules1* .text._RNvMs_NtCs*_31minipod_apiserver_gateway_rules5*
  .text._RNvMs_NtCs*_5* .text._RNvMs_NtN* .text._RNvMsc* .text._RNvMsi* .text._RNvMsn* .text._RNvMsu* .text._RNvMsz*
  .text._RNvNtCs*_31minipod_apiserver_gateway_rules1* .text._RNvNtNtCs*_31minipod_apiserver_gateway_rules7explain6*
  .text._RNvXC* .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecI*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtB*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtC*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtN*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecT* .text._RNvXNtNtN* .text._RNvXs0_NtNtC*
  .text._RNvXs0_NtNtNtCs*_4core4iter8adapters1* .text._RNvXs0_NtNtNtCs*_4core4iter8adapters3*
  .text._RNvXs0_NtNtNtCs*_5* .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNv* .text._RNvXs1c* .text._RNvXs1t*
  .text._RNvXs2* .text._RNvXs3* .text._RNvXsA* .text._RNvXsF* .text._RNvXs_NtNtCs*_3*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecN*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecR*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecT* .text._RNvXs_NtNtN* .text._RNvXsb* .text._RNvXse*
  .text._RNvXsg* .text._RNvXsj* .text._RNvXsk* .text._RNvXsp* .text._RNvXsy* .text._RNvXsz* .text._RNvY*)
*libminipod_apiserver_grpc-*( .text._RINvMNtC* .text._RINvMNtNtC* .text._RINvMNtNtN* .text._RINvMs0*
  .text._RINvMs1_NtNtCs*_13minipod_proto2v111* .text._RINvMs1_NtNtCs*_13minipod_proto2v114*
  .text._RINvMs1_NtNtCs*_13minipod_proto2v16* .text._RINvMs1_NtNtCs*_5* .text._RINvMs_NtC*
  .text._RINvMs_NtNtCs*_5tonic5codec6decodeINtB5_9StreamingNtNtC*
  .text._RINvMs_NtNtCs*_5tonic5codec6decodeINtB5_9StreamingNtNtN* .text._RINvMs_NtNtN* .text._RINvMsa* .text._RINvMsi*
  .text._RINvMsj* .text._RINvMsk* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueINtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvMC* .text._RINvNtCs*_4core3ptr9drop_glueNCINvMN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvMs* .text._RINvNtCs*_4core3ptr9drop_glueNCINvN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNC* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMN* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs0*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs_* .text._RINvNtCs*_4core3ptr9drop_glueNCNvN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvX* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT*
  .text._RINvNtCs*_5prost8encoding10merge_loopINtNtCs*_5alloc5boxed3BoxNtNtCs*_13minipod_proto2v11*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v110*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v111N*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v113*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v114*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v14*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v16*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v18*
  .text._RINvNtCs*_5prost8encoding10merge_loopT* .text._RINvNtNtCs*_4*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v111*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v113*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeI*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v111*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v113*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v114*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v14*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v16*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v18*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeI*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v112*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v113*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v114*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v115*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v119*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v121*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v127*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v14*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v18*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v19* .text._RINvNtNtCs*_5prost8encoding9*
  .text._RINvNtNtCs*_5t* .text._RINvNtNtNtC* .text._RINvXN* .text._RINvXs0_NtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterN* .text._RINvXs1G*
  .text._RINvXs1_* .text._RINvXs1w* .text._RINvXs2* .text._RINvXs4* .text._RINvXs5* .text._RINvXs9* .text._RINvXsI*
  .text._RINvXsQ* .text._RINvXs_* .text._RINvXsa* .text._RINvXsbY* .text._RINvXscr* .text._RINvXscz* .text._RINvXse*
  .text._RINvXsg* .text._RINvXsh* .text._RINvXsi* .text._RINvXsj* .text._RINvXsk* .text._RINvXsl* .text._RINvXsn*
  .text._RINvXso* .text._RINvXsp* .text._RINvXsq* .text._RINvXsu* .text._RINvYI* .text._RINvYNtNtC* .text._RINvYNtNtN*
  .text._RNCINvM* .text._RNCNC* .text._RNCNvMC* .text._RNCNvMNtCs*_22minipod_apiserver_grpc5*
  .text._RNCNvMNtCs*_22minipod_apiserver_grpc7* .text._RNCNvMNtCs*_23* .text._RNCNvMNtNtCs*_23*
  .text._RNCNvMs0_NtCs*_22minipod_apiserver_grpc1* .text._RNCNvMs0_NtCs*_22minipod_apiserver_grpc7*
  .text._RNCNvMs0_NtCs*_23* .text._RNCNvMs0_NtCs*_25* .text._RNCNvMs1_NtC* .text._RNCNvMs3* .text._RNCNvMs_C*
  .text._RNCNvMs_NtCs*_22minipod_apiserver_grpc10identitiesNtB6_13IdentitiesApi8*
  .text._RNCNvMs_NtCs*_22minipod_apiserver_grpc10identitiesNtB6_13IdentitiesApi9*
  .text._RNCNvMs_NtCs*_22minipod_apiserver_grpc10schedulingNtB6_13SchedulingApi1*
  .text._RNCNvMs_NtCs*_22minipod_apiserver_grpc5* .text._RNCNvMs_NtCs*_25* .text._RNCNvMs_NtN* .text._RNCNvNCNvMs*
  .text._RNCNvNt* .text._RNCNvXN* .text._RNCNvXs0* .text._RNCNvXs4* .text._RNCNvXs5* .text._RNCNvXs7*
  .text._RNCNvXs_NtNtCs*_13minipod_proto2v112*
  .text._RNCNvXs_NtNtCs*_13minipod_proto2v114objects_serverINtB6_13ObjectsServerNtNtCs*_22minipod_apis* .text._RNvMN*
  .text._RNvMs0_NtNtC* .text._RNvMs0_NtNtNtCs*_5tokio4* .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task4*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessNCN* .text._RNvMs1* .text._RNvMs2*
  .text._RNvMs4_NtNtN* .text._RNvMs5* .text._RNvMs7* .text._RNvMsY* .text._RNvMs_* .text._RNvMsa* .text._RNvMsi*
  .text._RNvMsn* .text._RNvMsz* .text._RNvNtC* .text._RNvXNtC* .text._RNvXNtN* .text._RNvXNv* .text._RNvXs0_NtC*
  .text._RNvXs0_NtNtC* .text._RNvXs0_Nv* .text._RNvXs1_* .text._RNvXs2_NtNtCs*_5* .text._RNvXs3* .text._RNvXs4*
  .text._RNvXs5L* .text._RNvXs5_Nv* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXs_NtC*
  .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5a* .text._RNvXs_NtNtCs*_5tokio4s*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNC*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNvMs1*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNvMsx*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_11tonic_prost5codec12ProstEncod*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_2* .text._RNvXs_NtNtN* .text._RNvXsb*
  .text._RNvXsc* .text._RNvXsd* .text._RNvXse* .text._RNvXsi* .text._RNvXsj* .text._RNvXsk* .text._RNvXso*
  .text._RNvXsp* .text._RNvXsq* .text._RNvXsv* .text._RNvXsy* .text._RNvY*)
*libminipod_apiserver_http-*( .text._RINvM* .text._RINvN* .text._RINvXs* .text._RNC*
  .text._RNvMNtCs*_22minipod_apiserver_http1* .text._RNvMNtCs*_22minipod_apiserver_http5*
  .text._RNvMNtCs*_22minipod_apiserver_http8* .text._RNvMNtN* .text._RNvN* .text._RNvX* .text._RNvY*)
*libminipod_apiserver_image_replicas-*( .text._RINvMN* .text._RINvMs1* .text._RINvMs_* .text._RINvMsa* .text._RINvMsk*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNt* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT*
  .text._RINvNtCs*_5* .text._RINvNtNtC* .text._RINvNtNtNtC* .text._RINvXs0* .text._RINvXs1* .text._RINvXs3*
  .text._RINvXs4* .text._RINvXs6* .text._RINvXsb* .text._RINvXsl* .text._RINvY* .text._RNCINvMs0* .text._RNCNvMNtN*
  .text._RNCNvMs1* .text._RNCNvMs_NtCs*_2* .text._RNCNvN* .text._RNvMN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs4*
  .text._RNvMs5* .text._RNvMs_* .text._RNvMsn* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2*
  .text._RNvXs3* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXs_NtNtCs*_5* .text._RNvXs_Nv*
  .text._RNvXsb* .text._RNvXse* .text._RNvXsj* .text._RNvXsp* .text._RNvXsu* .text._RNvXsy* .text._RNvY* .text.u*)
*libminipod_apiserver_images-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs3* .text._RINvMs_*
  .text._RINvMsa* .text._RINvMsk* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNCI* .text._RINvNtCs*_4core3ptr9drop_glueNCNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvM* .text._RINvNtCs*_4core3ptr9drop_glueNCNvN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvX* .text._RINvNtCs*_4core3ptr9drop_glueNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtC* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_5* .text._RINvNtCs*_9* .text._RINvNtNtCs*_5p*
  .text._RINvNtNtCs*_5t* .text._RINvNtNtN* .text._RINvXs0* .text._RINvXs1* .text._RINvXs4* .text._RINvXsR*
  .text._RINvXs_* .text._RINvY* .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner3* .text._RNCNC* .text._RNCNvMs0*
  .text._RNCNvMs1* .text._RNCNvMs_NtCs*_24minipod_apiserver_images7serviceNtB6_9ImagesApi4l* .text._RNCNvN*
  .text._RNCNvXN* .text._RNCNvXs_NtNtCs*_13minipod_proto2v113images_serverINtB6_12ImagesServerNtNtCs*_24minipod_apiser*
  .text._RNvC* .text._RNvMN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs4* .text._RNvMs_* .text._RNvMsn* .text._RNvN*
  .text._RNvXC* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7*
  .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5a* .text._RNvXs_NtNtCs*_5tok*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_11tonic_prost5codec12ProstEncod*
  .text._RNvXs_NtNtCs*_5tow* .text._RNvXsb* .text._RNvXsd* .text._RNvXse* .text._RNvY*)
*libminipod_apiserver_kinds-*( .text._RINvMN* .text._RINvMs0_NtCs*_23minipod_apiserver_kinds5draftNtB6_11ObjectDraft1*
  .text._RINvMs0_NtCs*_23minipod_apiserver_kinds5draftNtB6_11ObjectDraft4*
  .text._RINvMs0_NtCs*_23minipod_apiserver_kinds5draftNtB6_11ObjectDraft5* .text._RINvMs1* .text._RINvMs_*
  .text._RINvMsk* .text._RINvNtCs*_1* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtNtCs*_10serde_json5value2de11visit_arrayINtNvXs*
  .text._RINvNtNtCs*_16* .text._RINvXNvNtN* .text._RINvXNvXNvNtCs*_13minipod_proto2v1s3* .text._RINvXNvXNvNtN*
  .text._RINvXNvXsh_NtNtCs*_10serde_core2de5implsINtNtCs*_5alloc3vec3VecpENtBb_11Deserialize11deserial* .text._RINvXs0*
  .text._RINvXs1_NtNtCs*_10serde_json5value2deINtNtBa_3map3MapNtNtCs*_5alloc6string6StringNtB8_5ValueE*
  .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer15*
  .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer18deseri*
  .text._RINvXs4_NtNtCs*_10serde_json5value3serNtB6_12SerializeMapNtNtCs*_10serde_core3ser12SerializeM*
  .text._RINvXs4_NtNtCs*_5* .text._RINvXs6*
  .text._RINvXs8_NtNtCs*_10serde_json5value2deNtB6_15SeqDeserializerNtNtCs*_10serde_core2de9SeqAccess1*
  .text._RINvXs8_NtNtCs*_5* .text._RINvXs_*
  .text._RINvXsa_NtNtCs*_10serde_json5value2deNtB6_15MapDeserializerNtNtCs*_10serde_core2de9MapAccess1* .text._RINvXsb*
  .text._RINvXsd* .text._RINvXse* .text._RINvXso*
  .text._RINvXsr_NtNtNtCs*_5serde7private2de7contentINtB6_19ContentDeserializerNtNtCs*_10serde_json5er*
  .text._RINvXsw_NtNtNtCs*_5serde7private2de7contentINtB6_15MapDeserializerNtNtCs*_10serde_json5error5* .text._RINvYI*
  .text._RINvYN* .text._RNC* .text._RNvC* .text._RNvM* .text._RNvNtC* .text._RNvNtNtCs*_23minipod_apiserver_kinds6*
  .text._RNvNtNtCs*_23minipod_apiserver_kinds7storage1* .text._RNvNtNtCs*_23minipod_apiserver_kinds7storage7dr*
  .text._RNvXNtCs*_23minipod_apiserver_kinds1* .text._RNvXNtCs*_23minipod_apiserver_kinds2*
  .text._RNvXNtCs*_23minipod_apiserver_kinds3* .text._RNvXNtCs*_23minipod_apiserver_kinds4*
  .text._RNvXNtCs*_23minipod_apiserver_kinds5* .text._RNvXNtCs*_23minipod_apiserver_kinds7se*
  .text._RNvXNtCs*_23minipod_apiserver_kinds8* .text._RNvXNtCs*_23minipod_apiserver_kinds9*
  .text._RNvXNtNtCs*_23minipod_apiserver_kinds7* .text._RNvXNtNtCs*_5* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2*
  .text._RNvXs6* .text._RNvXsd* .text._RNvXse* .text._RNvXsf* .text._RNvXsj* .text._RNvXst* .text._RNvY* .text.u*)
*libminipod_apiserver_kubernetes-*( .text._RINvMN* .text._RINvNtCs*_1* .text._RINvNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB* .text._RINvNtCs*_4core3ptr9drop_glueINtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNCI*
  .text._RINvNtCs*_4core3ptr9drop_glueNCN* .text._RINvNtCs*_4core3ptr9drop_glueNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_s* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_19*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvXNt*
  .text._RINvXNvM* .text._RINvXNvNtCs*_13minipod_proto2v11* .text._RINvXs0* .text._RINvXs4* .text._RINvXs6*
  .text._RINvXs7_NtCs*_10serde_json3serINtB6_8CompoundQINtNtCs*_5alloc3vec3VechENtB6_16CompactFormatte* .text._RINvXsF*
  .text._RINvY* .text._RNCINvMs0_NtN* .text._RNCNCN* .text._RNCNvM* .text._RNCNvNtC* .text._RNCNvX* .text._RNvC*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes11node_leasesNtB2_10NodeLeases1*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes11node_leasesNtB2_10NodeLeases3*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes13* .text._RNvMNtCs*_28minipod_apiserver_kubernetes5*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes6outputNtB2_12OutputFormat10w*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes6outputNtB2_12OutputFormat6*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes6outputNtB2_12OutputFormat7*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes6outputNtB2_12OutputFormat9*
  .text._RNvMNtCs*_28minipod_apiserver_kubernetes8* .text._RNvMNtCs*_28minipod_apiserver_kubernetes9r* .text._RNvMs1*
  .text._RNvMs2* .text._RNvMs3* .text._RNvMsP* .text._RNvMs_NtCs*_28minipod_apiserver_kubernetes6*
  .text._RNvMs_NtCs*_8* .text._RNvMsn* .text._RNvNtCs*_28minipod_apiserver_kubernetes1*
  .text._RNvNtCs*_28minipod_apiserver_kubernetes5* .text._RNvNtCs*_28minipod_apiserver_kubernetes9r* .text._RNvXN*
  .text._RNvXs0_Nt* .text._RNvXs1* .text._RNvXs3* .text._RNvXs5* .text._RNvXs9* .text._RNvXs_* .text._RNvXsb*
  .text._RNvXsc* .text._RNvXsp* .text._RNvXsv* .text._RNvY* .text.u*)
*libminipod_apiserver_members-*( .text._RINvMN* .text._RINvMs* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtN* .text._RINvXs8* .text._RINvY* .text._RNCNvMC* .text._RNCNvMs*
  .text._RNCNvNC* .text._RNCNvX* .text._RNvMN* .text._RNvMs0_NtC* .text._RNvMs1* .text._RNvMs5* .text._RNvMs_*
  .text._RNvN* .text._RNvXN* .text._RNvXs1* .text._RNvXs2* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7*
  .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNCN*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNv* .text._RNvXse* .text._RNvXsp*)
*libminipod_apiserver_migrate-*( .text._RINvMN* .text._RINvMs1* .text._RINvMs_* .text._RINvMsk* .text._RINvMsm*
  .text._RINvNtCs*_1* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNt* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_5* .text._RINvNtN*
  .text._RINvXN* .text._RINvXs0* .text._RINvXs1* .text._RINvXs3* .text._RINvXs4*
  .text._RINvXs5_NtCs*_10serde_json2deQINtB6_12DeserializerNtNtB8_4read7StrReadENtNtCs*_10serde_core2d* .text._RINvXs6*
  .text._RINvXs7* .text._RINvXs9* .text._RINvXse* .text._RINvY* .text._RNCI* .text._RNCNvX* .text._RNvMN*
  .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs4* .text._RNvMs_NtCs*_1* .text._RNvMs_NtCs*_5*
  .text._RNvXNtCs*_1* .text._RNvXNtN* .text._RNvXs0_NtNtC* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs6*
  .text._RNvXsA* .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5* .text._RNvXsb* .text._RNvXse* .text._RNvXsg*
  .text._RNvXsp* .text._RNvY* .text.u*)
*libminipod_apiserver_network-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs3* .text._RINvMs5*
  .text._RINvMs6* .text._RINvMsK* .text._RINvMsN* .text._RINvMs_* .text._RINvMsa* .text._RINvMsd* .text._RINvMsi*
  .text._RINvMsk* .text._RINvMsm* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNC* .text._RINvNtCs*_4core3ptr9drop_glueNt*
  .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtNtC* .text._RINvNtNtNtC* .text._RINvXs0* .text._RINvXs4*
  .text._RINvXs_* .text._RINvXsd* .text._RINvY* .text._RNCINvN* .text._RNCNC* .text._RNCNvMC* .text._RNCNvMNtCs*_23*
  .text._RNCNvMs* .text._RNCNvN* .text._RNvC* .text._RNvMNtC* .text._RNvMs0* .text._RNvMs1* .text._RNvMs4*
  .text._RNvMs5* .text._RNvMsJ* .text._RNvMsY* .text._RNvMs_* .text._RNvMsd* .text._RNvMsi* .text._RNvMsn*
  .text._RNvMsz* .text._RNvNtCs*_25minipod_apiserver_network6* .text._RNvNtCs*_25minipod_apiserver_network8*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs4* .text._RNvXs6* .text._RNvXs_NtNtCs*_5a*
  .text._RNvXs_NtNtCs*_5t* .text._RNvXse* .text._RNvXsg* .text._RNvXsp* .text._RNvXsu* .text._RNvXsy* .text._RNvXsz*
  .text._RNvY* .text.u*)
*libminipod_apiserver_network_rules-*( .text._RINvMs* .text._RINvNtC* .text._RINvNtNtC*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RINvX* .text._RNvM* .text._RNvN* .text._RNvX* .text._RNvY*)
*libminipod_apiserver_nodes-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs1_* .text._RINvMs2* .text._RINvMs4*
  .text._RINvMs5* .text._RINvMs6* .text._RINvMsV* .text._RINvMs_* .text._RINvMsa* .text._RINvMsi* .text._RINvMsj*
  .text._RINvMsk* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT*
  .text._RINvNtCs*_5prost8encoding10merge_loopI*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v110*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v111*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v112*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v113*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v114*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v115*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v117*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v118*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v12*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v15*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v16*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v19*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_2* .text._RINvNtCs*_5prost8encoding10merge_loopT*
  .text._RINvNtNtCs*_1* .text._RINvNtNtCs*_5a* .text._RINvNtNtCs*_5prost8encoding5*
  .text._RINvNtNtCs*_5prost8encoding7f* .text._RINvNtNtCs*_5prost8encoding7message1*
  .text._RINvNtNtCs*_5prost8encoding7message5* .text._RINvNtNtCs*_5prost8encoding7message6*
  .text._RINvNtNtCs*_5prost8encoding9* .text._RINvNtNtCs*_5t* .text._RINvNtNtNtC* .text._RINvNtNtNtNtCs*_1*
  .text._RINvNv* .text._RINvXs0* .text._RINvXs1* .text._RINvXs2* .text._RINvXs3* .text._RINvXs4* .text._RINvXs5*
  .text._RINvXs6* .text._RINvXs8* .text._RINvXs_* .text._RINvXsa* .text._RINvXsd* .text._RINvXse* .text._RINvXsg*
  .text._RINvXsh* .text._RINvXsi* .text._RINvXsn* .text._RINvXso* .text._RINvXsq* .text._RINvY* .text._RNCI*
  .text._RNCNC* .text._RNCNvMC* .text._RNCNvMN* .text._RNCNvMs0* .text._RNCNvMs1*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes7sessionNtB6_7Session10*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes7sessionNtB6_7Session11*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes7sessionNtB6_7Session12*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes7sessionNtB6_7Session13*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes7sessionNtB6_7Session4*
  .text._RNCNvMs_NtCs*_23minipod_apiserver_nodes8* .text._RNCNvMs_NtCs*_25* .text._RNCNvMs_NtN* .text._RNCNvN*
  .text._RNvMN* .text._RNvMs0* .text._RNvMs1_* .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5*
  .text._RNvMs_* .text._RNvMsa* .text._RNvMsi* .text._RNvMsn* .text._RNvMsz*
  .text._RNvNtCs*_23minipod_apiserver_nodes1* .text._RNvNtCs*_23minipod_apiserver_nodes5*
  .text._RNvNtCs*_23minipod_apiserver_nodes6* .text._RNvNtCs*_23minipod_apiserver_nodes7*
  .text._RNvNtCs*_23minipod_apiserver_nodes8* .text._RNvNtNtCs*_23minipod_apiserver_nodes7volumes7* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs5* .text._RNvXs6*
  .text._RNvXs8* .text._RNvXs9* .text._RNvXsM* .text._RNvXs_NtNtCs*_1*
  .text._RNvXs_NtNtCs*_4core6future6futureINtNtB8_3pin3PinINtNtCs*_5alloc5boxed3BoxNCI*
  .text._RNvXs_NtNtCs*_4core6future6futureINtNtB8_3pin3PinINtNtCs*_5alloc5boxed3BoxNCNC*
  .text._RNvXs_NtNtCs*_4core6future6futureINtNtB8_3pin3PinINtNtCs*_5alloc5boxed3BoxNCNvMs0* .text._RNvXs_NtNtCs*_5*
  .text._RNvXs_NtNtN* .text._RNvXsb* .text._RNvXsd* .text._RNvXse* .text._RNvXsp* .text._RNvXsr* .text._RNvXsy*
  .text._RNvXsz* .text._RNvY* .text.u*)
*libminipod_apiserver_outbound-*( .text._RINvMN* .text._RINvMs_* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtCs*_5* .text._RINvNtN* .text._RINvX* .text._RINvY* .text._RNvMC*
  .text._RNvMNtC* .text._RNvMsP* .text._RNvMs_* .text._RNvMsn* .text._RNvXN* .text._RNvXs0* .text._RNvXs1*
  .text._RNvXs2* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7* .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_1*
  .text._RNvXs_NtNtCs*_5ton* .text._RNvXsp* .text._RNvXsu*)
*libminipod_apiserver_pki-*( .text._RI* .text._RN*)
*libminipod_apiserver_policies-*( .text._RINvNtC* .text._RINvX*)
*libminipod_apiserver_problem_rules-*( .text._RINvMNtC* .text._RINvMNtN*
  .text._RINvMs0_NtNtNtCs*_5alloc11collections5btree6s* .text._RINvMs2* .text._RINvMsK*
  .text._RINvMsN_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut* .text._RINvMsV*
  .text._RINvMs_NtC* .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6r*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6s* .text._RINvMsc* .text._RINvMsi* .text._RINvMsj*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecN*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecQ* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecR*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT* .text._RINvMsq* .text._RINvNtC* .text._RINvNtNtCs*_5* .text._RINvXN*
  .text._RINvXs0* .text._RINvXs1* .text._RINvXs2* .text._RINvXs3* .text._RINvXs4* .text._RINvXsA* .text._RINvXs_*
  .text._RINvXsa* .text._RINvXsd* .text._RINvXso* .text._RNC* .text._RNvMN* .text._RNvMs0* .text._RNvMs1_*
  .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5* .text._RNvMs7* .text._RNvMsJ* .text._RNvMsS*
  .text._RNvMsV* .text._RNvMsY* .text._RNvMs_* .text._RNvMsb* .text._RNvMsc* .text._RNvMsh* .text._RNvMsi*
  .text._RNvMsp* .text._RNvMsz* .text._RNvNtC* .text._RNvNtNtCs*_31minipod_apiserver_problem_rules4*
  .text._RNvNtNtCs*_31minipod_apiserver_problem_rules5* .text._RNvNtNtCs*_31minipod_apiserver_problem_rules8*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs4* .text._RNvXs6* .text._RNvXsA*
  .text._RNvXsX* .text._RNvXs_* .text._RNvXsb* .text._RNvXse* .text._RNvXsf* .text._RNvXsk* .text._RNvXsp*
  .text._RNvXsr* .text._RNvXsy* .text._RNvY* .text.u*)
*libminipod_apiserver_problems-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs3* .text._RINvMs4*
  .text._RINvMs5* .text._RINvMsV* .text._RINvMs_* .text._RINvMsa* .text._RINvMsc* .text._RINvMsi* .text._RINvMsk*
  .text._RINvMsm* .text._RINvMsq* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNC* .text._RINvNtCs*_4core3ptr9drop_glueNt*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT*
  .text._RINvNtCs*_5prost8encoding10merge_loopI*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v110*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v111*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v112*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v113*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v114*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v118*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v119*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v12*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v15*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v16* .text._RINvNtNtCs*_5prost8encoding5*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v114*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v15*
  .text._RINvNtNtCs*_5prost8encoding7message14merge_repeatedNtNtCs*_13minipod_proto2v16*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeI*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v11*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v12*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v15*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeNtNtCs*_13minipod_proto2v16* .text._RINvNtNtCs*_5t* .text._RINvNtNtN*
  .text._RINvXN* .text._RINvXs0* .text._RINvXs2* .text._RINvXs_* .text._RINvXsc* .text._RINvXsd* .text._RINvXsz*
  .text._RINvY* .text._RNCI* .text._RNCNC* .text._RNCNvMC* .text._RNCNvMN* .text._RNCNvMs0* .text._RNCNvMs1*
  .text._RNCNvMs_C* .text._RNCNvN* .text._RNCNvX* .text._RNvC* .text._RNvMN* .text._RNvMs* .text._RNvN* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs4* .text._RNvXs6* .text._RNvXs7* .text._RNvXsG*
  .text._RNvXsY* .text._RNvXs_Nt* .text._RNvXsb* .text._RNvXse* .text._RNvXsp* .text._RNvXss*)
*libminipod_apiserver_recovery-*( .text._RINvMN* .text._RINvMsK* .text._RINvMsN* .text._RINvMs_* .text._RINvMsk*
  .text._RINvNtC* .text._RINvXN* .text._RINvXs1o* .text._RINvXsa* .text._RINvXso* .text._RNvMs0* .text._RNvMs4*
  .text._RNvMs_* .text._RNvMsc* .text._RNvMsi* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs4*
  .text._RNvXs_* .text._RNvXsp* .text._RNvXsu* .text._RNvY*)
*libminipod_apiserver_runtime-*( .text*)
*libminipod_apiserver_storage-*( .text._RINvMs* .text._RINvNtCs*_4core3ptr9drop_glueINtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_5* .text._RINvX*
  .text._RNvC* .text._RNvMC* .text._RNvMNtC* .text._RNvMNtNtCs*_25* .text._RNvMs0* .text._RNvMs1* .text._RNvMs3*
  .text._RNvMs_NtC* .text._RNvMsn* .text._RNvN* .text._RNvXs0* .text._RNvXs3* .text._RNvXs6* .text._RNvXsa*
  .text._RNvXst* .text.u*)
*libminipod_apiserver_tunnels-*( .text._RINvMNtNtC* .text._RINvMNtNtNtC* .text._RINvMs0* .text._RINvMs1*
  .text._RINvMs6* .text._RINvMs_* .text._RINvMsa* .text._RINvMsi* .text._RINvMsk*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueN*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v11*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v14*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v19*
  .text._RINvNtCs*_5prost8encoding10merge_loopT* .text._RINvNtNtCs*_5prost8encoding4*
  .text._RINvNtNtCs*_5prost8encoding5* .text._RINvNtNtCs*_5prost8encoding6*
  .text._RINvNtNtCs*_5prost8encoding7message1* .text._RINvNtNtCs*_5prost8encoding7message5*
  .text._RINvNtNtCs*_5prost8encoding7message6* .text._RINvNtNtCs*_5prost8encoding9* .text._RINvNtNtCs*_5t*
  .text._RINvXs0* .text._RINvXs1* .text._RINvXs2* .text._RINvXs6* .text._RINvXsR* .text._RINvXsS* .text._RINvXsd*
  .text._RINvXse* .text._RINvXsr* .text._RINvY* .text._RNCNC* .text._RNCNvMs* .text._RNCNvX* .text._RNvC* .text._RNvMN*
  .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs4* .text._RNvMs5* .text._RNvMs6* .text._RNvMs8*
  .text._RNvMs9* .text._RNvMs_C* .text._RNvMs_NtC* .text._RNvMs_NtN* .text._RNvMsa* .text._RNvMsd* .text._RNvMsn*
  .text._RNvMso* .text._RNvN* .text._RNvXC* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3*
  .text._RNvXs4* .text._RNvXs5* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXsC* .text._RNvXsE*
  .text._RNvXsY* .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5h* .text._RNvXs_NtNtCs*_5tok*
  .text._RNvXs_NtNtNtC* .text._RNvXs_NtNtNtNtCs*_5tonic9transport7channel7service8*
  .text._RNvXs_NtNtNtNtCs*_5tonic9transport7channel7service9reconnectINtB4_9ReconnectINtNtB6_10connect* .text._RNvXsb*
  .text._RNvXsc* .text._RNvXsd* .text._RNvXse* .text._RNvXsg* .text._RNvXsp* .text._RNvXsq* .text.u*)
*libminipod_apiserver_volumes-*( .text._RINvMNtC* .text._RINvMNtNtCs*_25minipod_apiserver_volumes1*
  .text._RINvMNtNtCs*_5* .text._RINvMNtNtNtC* .text._RINvMNtNtNtN* .text._RINvMs0* .text._RINvMs1_* .text._RINvMs3*
  .text._RINvMs6* .text._RINvMsK*
  .text._RINvMsN_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut* .text._RINvMsV*
  .text._RINvMs_NtCs*_2* .text._RINvMs_NtCs*_5alloc3vecINtB5_3VecI* .text._RINvMs_NtCs*_5alloc3vecINtB5_3VecNtNtC*
  .text._RINvMs_NtNtC* .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6s* .text._RINvMsa* .text._RINvMsd*
  .text._RINvMsi* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtB*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtN* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecR*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT* .text._RINvMsm* .text._RINvNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_6* .text._RINvNtCs*_4core3ptr9drop_glueINtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCI* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMNtNtCs*_23*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMNtNtCs*_25minipod_apiserver_volumes1*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs* .text._RINvNtCs*_4core3ptr9drop_glueNCNvNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvNtC* .text._RINvNtCs*_4core3ptr9drop_glueNCNvX*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtC* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtCs*_5* .text._RINvNtNtCs*_5p* .text._RINvNtNtCs*_5tok*
  .text._RINvNtNtCs*_5ton* .text._RINvNtNtNtCs*_5tokio7runtime4task3*
  .text._RINvNtNtNtCs*_5tokio7runtime4task7harness11p* .text._RINvNtNtNtCs*_5tokio7runtime4task7harness12*
  .text._RINvXs0_NtC* .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtB8_1*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtBc*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5a*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtN* .text._RINvXs1o*
  .text._RINvXs4_NtNtCs*_5alloc3vec9into_iterINtB6_8IntoIterNtNtB*
  .text._RINvXs4_NtNtCs*_5alloc3vec9into_iterINtB6_8IntoIterNtNtC*
  .text._RINvXs4_NtNtCs*_5alloc3vec9into_iterINtB6_8IntoIterNtNtN*
  .text._RINvXs4_NtNtCs*_5alloc3vec9into_iterINtB6_8IntoIterT* .text._RINvXs6* .text._RINvXs_* .text._RINvXsa*
  .text._RINvXsd* .text._RINvXsx* .text._RINvYN* .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner3*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtCs*_25minipod_apiserver_volumes1*
  .text._RNCINvNtCs*_25minipod_apiserver_runtime6runner8run_taskNtNtN* .text._RNCINvNtCs*_25minipod_apiserver_v*
  .text._RNCNC* .text._RNCNvMC* .text._RNCNvMNtNtCs*_23* .text._RNCNvMNtNtCs*_25minipod_apiserver_volumes1*
  .text._RNCNvMs0* .text._RNCNvMs_NtNtCs*_23*
  .text._RNCNvMs_NtNtCs*_25minipod_apiserver_volumes8services12node_volumesNtB6_14NodeVolumesApi6*
  .text._RNCNvNtCs*_25minipod_apiserver_r* .text._RNCNvXs_NtNtCs*_13minipod_proto2v119* .text._RNCNvXs_Nv*
  .text._RNvMC* .text._RNvMNC* .text._RNvMNtC* .text._RNvMNtNtCs*_25minipod_apiserver_volumes1* .text._RNvMNtNtCs*_5*
  .text._RNvMNtNtNtN* .text._RNvMs0_NtNtNtCs*_5a* .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CellI*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessINtNtC* .text._RNvMs1_*
  .text._RNvMs4_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CoreI* .text._RNvMs4_NtNtNtN* .text._RNvMs_NtC*
  .text._RNvMs_NtNtCs*_5* .text._RNvMsc* .text._RNvMsi* .text._RNvMsn* .text._RNvMsz*
  .text._RNvNtNtCs*_25minipod_apiserver_volumes1* .text._RNvNtNtCs*_25minipod_apiserver_volumes6decide6a*
  .text._RNvNtNtCs*_25minipod_apiserver_volumes6decide6h* .text._RNvNtNtCs*_25minipod_apiserver_volumes8*
  .text._RNvNtNtNtCs*_25minipod_apiserver_volumes10persistent4plan5*
  .text._RNvNtNtNtCs*_25minipod_apiserver_volumes10persistent4plan6*
  .text._RNvNtNtNtCs*_25minipod_apiserver_volumes10persistent4plan8*
  .text._RNvNtNtNtCs*_25minipod_apiserver_volumes10persistent4plan9* .text._RNvXC* .text._RNvXNtC*
  .text._RNvXNtNtCs*_1* .text._RNvXNtNtCs*_2* .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecI*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtB*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtC*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecNtNtN*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecR*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecT* .text._RNvXNtNtN* .text._RNvXs0_NtC*
  .text._RNvXs0_NtNtCs*_1* .text._RNvXs0_NtNtCs*_2* .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCI*
  .text._RNvXs0_NtNtCs*_4core6future7poll_fnINtB5_6PollFnNCNCN* .text._RNvXs0_NtNtCs*_5*
  .text._RNvXs0_NtNtNtCs*_12futures_util6s* .text._RNvXs1_NtNtC* .text._RNvXs1_NtNtNtCs*_1*
  .text._RNvXs1_NtNtNtCs*_4core4* .text._RNvXs2_NtNtCs*_5* .text._RNvXs4_NtC* .text._RNvXs4_NtN*
  .text._RNvXs5_NtNtCs*_5* .text._RNvXs7* .text._RNvXs9* .text._RNvXsM* .text._RNvXsY* .text._RNvXs_NtC*
  .text._RNvXs_NtNtCs*_13* .text._RNvXs_NtNtCs*_14* .text._RNvXs_NtNtCs*_2*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecN*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecT*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_11tonic_prost5codec12ProstEncod*
  .text._RNvXs_NtNtCs*_5tow* .text._RNvXs_NtNtNtCs*_4* .text._RNvXs_Nv* .text._RNvXsa* .text._RNvXsb* .text._RNvXsc*
  .text._RNvXse* .text._RNvXsf* .text._RNvXsg* .text._RNvXsj* .text._RNvXsk* .text._RNvXsm* .text._RNvXsn*
  .text._RNvXsy* .text._RNvXsz* .text._RNvY* .text.u*)
*libminipod_apiserver_write-*( .text._RINvMN* .text._RINvMs1* .text._RINvMs3* .text._RINvMs5* .text._RINvMs_*
  .text._RINvMse* .text._RINvMsi* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueINtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCI* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMN* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvN* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtCs*_5*
  .text._RINvNtNtCs*_1* .text._RINvNtNtCs*_5prost8encoding7message1* .text._RINvNtNtCs*_5prost8encoding9*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw2* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollN*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw7* .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RINvNv*
  .text._RINvXNvNtCs*_13minipod_proto2v11* .text._RINvXNvNtCs*_13minipod_proto2v1s_* .text._RINvXNvNtN*
  .text._RINvXNvXNvNtCs*_13minipod_proto2v1s1X* .text._RINvXNvXNvNtCs*_13minipod_proto2v1s1l*
  .text._RINvXNvXNvNtCs*_13minipod_proto2v1s1p* .text._RINvXNvXNvNtCs*_13minipod_proto2v1s1t*
  .text._RINvXNvXNvNtCs*_13minipod_proto2v1sN* .text._RINvXNvXNvNtCs*_13minipod_proto2v1sR*
  .text._RINvXNvXNvNtCs*_13minipod_proto2v1sV* .text._RINvXNvXNvNtCs*_13minipod_proto2v1s_* .text._RINvXs1*
  .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer15*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtBF_6option6OptionNtNtCs*_*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtCs*_5alloc3vec3VecNtNtB*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataNtNtCs*_5*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataNtNtN*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataNtNv*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDatab*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDatam* .text._RINvXs5*
  .text._RINvXs6_NtNtCs*_10serde_json5value3serNtB6_12SerializeMapNtNtCs*_10serde_core3ser15SerializeS* .text._RINvXsa*
  .text._RINvXsd_NtNtN* .text._RINvXsh* .text._RINvYN* .text._RNCINvM* .text._RNCINvN* .text._RNCNC* .text._RNCNvMC*
  .text._RNCNvMNtC* .text._RNCNvMNtNtCs*_23minipod_apiserver_write10extensions6customNtB6_10Extensions1*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write5chain16* .text._RNCNvMNtNtCs*_23minipod_apiserver_write5chain6c*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write5chain6u* .text._RNCNvMNtNtCs*_23minipod_apiserver_write5chain9*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write8registry1* .text._RNCNvMNtNtCs*_23minipod_apiserver_write8registry6c*
  .text._RNCNvMNtNtCs*_23minipod_apiserver_write8registry9* .text._RNCNvMNtNtCs*_25* .text._RNCNvMs0* .text._RNCNvMs1*
  .text._RNCNvMs3* .text._RNCNvMs_C* .text._RNCNvMs_NtCs*_2* .text._RNCNvMs_NtNtCs*_23minipod_apiserver_write5*
  .text._RNCNvMs_NtNtCs*_23minipod_apiserver_write8* .text._RNCNvNC* .text._RNCNvNtC*
  .text._RNCNvNtNtCs*_23minipod_apiserver_write8* .text._RNCNvNtNtCs*_23minipod_apiserver_write9admission1*
  .text._RNCNvNtNtCs*_23minipod_apiserver_write9admission8* .text._RNCNvNtNtCs*_23minipod_apiserver_write9admission9*
  .text._RNvMNtC* .text._RNvMNtNtCs*_23minipod_apiserver_write10extensions1*
  .text._RNvMNtNtCs*_23minipod_apiserver_write5* .text._RNvMNtNtCs*_23minipod_apiserver_write8*
  .text._RNvMNtNtCs*_23minipod_apiserver_write9* .text._RNvMs0* .text._RNvMs1* .text._RNvMs3* .text._RNvMs4*
  .text._RNvMs5* .text._RNvMs_NtC* .text._RNvMs_NtNtCs*_23minipod_apiserver_write10extensions17*
  .text._RNvMs_NtNtCs*_23minipod_apiserver_write8* .text._RNvMs_NtNtCs*_5* .text._RNvMs_NtNtN* .text._RNvMsc*
  .text._RNvMsn* .text._RNvMsz* .text._RNvNtCs*_23minipod_apiserver_write12*
  .text._RNvNtCs*_23minipod_apiserver_write16previous_release1* .text._RNvNtCs*_23minipod_apiserver_write6*
  .text._RNvNtCs*_23minipod_apiserver_write8* .text._RNvNtNtCs*_23minipod_apiserver_c*
  .text._RNvNtNtCs*_23minipod_apiserver_write12* .text._RNvNtNtCs*_23minipod_apiserver_write5chain6*
  .text._RNvNtNtCs*_23minipod_apiserver_write8registry1* .text._RNvNtNtCs*_23minipod_apiserver_write8registry6*
  .text._RNvNtNtCs*_23minipod_apiserver_write8registry9* .text._RNvNtNtCs*_23minipod_apiserver_write8s*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission10* .text._RNvNtNtCs*_23minipod_apiserver_write9admission11*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission12* .text._RNvNtNtCs*_23minipod_apiserver_write9admission13i*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission13p* .text._RNvNtNtCs*_23minipod_apiserver_write9admission13s*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission15*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission7editors11*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission7editors13*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission7editors19*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission8exposure10*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission8exposure2*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission8exposure5*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission8p* .text._RNvNtNtCs*_23minipod_apiserver_write9admission8s*
  .text._RNvNtNtCs*_23minipod_apiserver_write9admission9* .text._RNvNtNtN* .text._RNvXN* .text._RNvXs0_NtNtC*
  .text._RNvXs0_NtNtNtCs*_4core4iter8adapters10filter_mapINtB5_9FilterMapINtNtB*
  .text._RNvXs0_NtNtNtCs*_4core4iter8adapters3* .text._RNvXs1_* .text._RNvXs1e* .text._RNvXs1i* .text._RNvXs1k*
  .text._RNvXs1t* .text._RNvXs2_NtC* .text._RNvXs2_NtNtCs*_4core5slice3cmpNtNtCs*_2* .text._RNvXs3* .text._RNvXs5*
  .text._RNvXs6* .text._RNvXs7* .text._RNvXsB* .text._RNvXsM* .text._RNvXs_* .text._RNvXsc* .text._RNvXse*
  .text._RNvXsg* .text._RNvXsi* .text._RNvXsk* .text._RNvXst* .text._RNvXsu* .text._RNvY* .text.unlikely._RINvMN*
  .text.unlikely._RINvMs* .text.unlikely._RN*)
*libminipod_backup-*( .text._RNvMs0_NtNtN* .text._RNvXst*)
*libminipod_client-*( .text._RINvMN* .text._RINvMs* .text._RINvNtCs*_1* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNC* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_14*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_16* .text._RINvNtCs*_5prost8encoding10merge_loopI*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v110*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v111*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v112*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v113*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v114*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v115*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v116*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v117*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v118*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v119*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v12*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v13*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v14*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v16*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v17*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v18*
  .text._RINvNtCs*_5prost8encoding10merge_loopNtNtCs*_13minipod_proto2v19* .text._RINvNtNtCs*_4*
  .text._RINvNtNtCs*_5prost8encoding7message1* .text._RINvNtNtCs*_5prost8encoding7message5* .text._RINvNtNtCs*_5t*
  .text._RINvXs0* .text._RINvXs1* .text._RINvXs2* .text._RINvXs3* .text._RINvXs4* .text._RINvXs5* .text._RINvXs6*
  .text._RINvXs8* .text._RINvXs9* .text._RINvXsM* .text._RINvXsa* .text._RINvXsb* .text._RINvXsc* .text._RINvXsd*
  .text._RINvXse* .text._RINvXsg* .text._RINvXsi* .text._RINvXsj* .text._RINvXsk* .text._RINvXsl* .text._RINvXso*
  .text._RINvXsu* .text._RINvY* .text._RNCNvMs_NtCs*_14minipod_client5callsNtNtB8_6client6Client9*
  .text._RNCNvMs_NtCs*_14minipod_client5w* .text._RNCNvMs_NtCs*_14minipod_client6* .text._RNCNvX* .text._RNvM*
  .text._RNvNtCs*_14minipod_client1* .text._RNvNtCs*_14minipod_client5* .text._RNvNtCs*_14minipod_client6*
  .text._RNvNtCs*_14minipod_client7* .text._RNvNtCs*_14minipod_client9* .text._RNvXN* .text._RNvXs1* .text._RNvXs2*
  .text._RNvXs3* .text._RNvXs4* .text._RNvXs5* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXs_C*
  .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5a*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNCNCNvMs_NtCs*_14minipod_client5callsNtNtB16*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNCNCNCNvMs_NtCs*_14minipod_client5w* .text._RNvXs_NtNtCs*_5ton*
  .text._RNvXs_NtNtCs*_5tow* .text._RNvXs_NtNtN* .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecT* .text._RNvXsj*
  .text._RNvXsp*)
*libminipod_clock-*( .text*)
*libminipod_cluster_images-*( .text._RINvM* .text._RINvNtNtN* .text._RINvXNt* .text._RINvXNvNtCs*_1* .text._RINvXNvX*
  .text._RINvXs0* .text._RINvXs4*
  .text._RINvXs5_NtCs*_10serde_json2deQINtB6_12DeserializerNtNtB8_4read9SliceReadENtNtCs*_10serde_core* .text._RINvXs6*
  .text._RINvXs9* .text._RINvXs_* .text._RINvXsj* .text._RINvXso* .text._RINvY* .text._RNvMs* .text._RNvX*)
*libminipod_columns-*( .text._RINvM* .text._RINvNtC* .text._RINvNtNtCs*_10serde_json5value2de11visit_arrayI*
  .text._RINvXN* .text._RINvXs1* .text._RINvXs2* .text._RINvXs4* .text._RINvXs8* .text._RINvXsa* .text._RINvXse*
  .text._RINvXsh* .text._RINvY* .text._RNvXN* .text._RNvXs*)
*libminipod_component_base-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs2_NtC*
  .text._RINvMs2_NtNtCs*_3std6thread5localINtB6_8LocalKeyINtNtCs*_4*
  .text._RINvMs2_NtNtCs*_3std6thread5localINtB6_8LocalKeyN* .text._RINvMs2_NtNtN* .text._RINvMs3* .text._RINvMs6*
  .text._RINvMs9* .text._RINvMsK* .text._RINvMsM* .text._RINvMsN* .text._RINvMsV* .text._RINvMs_* .text._RINvMsd*
  .text._RINvMsj* .text._RINvMsk* .text._RINvNtC* .text._RINvNtNtCs*_4* .text._RINvNtNtCs*_5* .text._RINvNtNtN*
  .text._RINvXs0* .text._RINvXs2* .text._RINvXs3* .text._RINvXs4* .text._RINvY* .text._RNCI* .text._RNCN* .text._RNvMN*
  .text._RNvMs0* .text._RNvMs1* .text._RNvMs3* .text._RNvMs4* .text._RNvMs7* .text._RNvMsJ* .text._RNvMsM*
  .text._RNvMsU* .text._RNvMs_* .text._RNvMsd* .text._RNvMsi* .text._RNvMsn* .text._RNvMsv* .text._RNvMsz* .text._RNvN*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs4* .text._RNvXs5_NtN* .text._RNvXs6* .text._RNvXsY*
  .text._RNvXs_* .text._RNvXsb_NtC*
  .text._RNvXsb_NtNtCs*_18tracing_subscriber3fmt9fmt_layerINtB5_5LayerNtNtNtB9_8registry7sharded8Regis* .text._RNvXse*
  .text._RNvXsp* .text._RNvXsy* .text._RNvY* .text.u*)
*libminipod_compose-*( .text._RINvMNtC* .text._RNvNtCs*_5* .text._RNvXs1* .text._RNvXsz*)
*libminipod_compose_file-*( .text._RINvNtNtNtC*
  .text._RNvMs5_NtCs*_13saphyr_parser6parserINtB5_6ParserNtNtNtB7_5input3str8StrInputE9* .text._RNvNtCs*_5*
  .text._RNvXss* .text._RNvXst*)
*libminipod_controllers-*( .text._RINvC* .text._RINvMNtC* .text._RINvMNtNtNtC* .text._RINvMs0* .text._RINvMs1_*
  .text._RINvMs3* .text._RINvMs6* .text._RINvMsV* .text._RINvMs_NtC* .text._RINvMs_NtN* .text._RINvMsd* .text._RINvMsi*
  .text._RINvMsj* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtB*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtC* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtN*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecRN* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecRe*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecT* .text._RINvMsm* .text._RINvNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtCs*_4core3ptr9drop_glueS*
  .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtNtCs*_4* .text._RINvNtNtCs*_5* .text._RINvNtNtNtCs*_4*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort11* .text._RINvXNt* .text._RINvXs0_NtNtC*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtB8_3*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtB8_6*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtBc*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_3*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5a*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterI*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterN*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterR*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtN* .text._RINvXs1i* .text._RINvXs1o* .text._RINvXs2*
  .text._RINvXs4_NtNtCs*_5* .text._RINvXs6* .text._RINvXs_NtNtNtCs*_4core4iter8adapters3*
  .text._RINvXs_NtNtNtCs*_4core4iter8adapters5chainINtB5_5ChainINtNtB*
  .text._RINvXs_NtNtNtCs*_4core4iter8adapters5chainINtB5_5ChainINtNtNtBb_5s*
  .text._RINvXs_NtNtNtCs*_4core4iter8adapters6* .text._RINvXsa* .text._RINvXsi* .text._RINvXsq*
  .text._RINvXsr_NtNtNtCs*_5serde7private2de7contentINtB6_19ContentDeserializerNtNtCs*_10serde_json5er* .text._RINvXsu*
  .text._RINvXsw* .text._RINvY* .text._RNCI* .text._RNCN* .text._RNc* .text._RNvC* .text._RNvMNtCs*_17*
  .text._RNvMNtCs*_19minipod_controllers10w* .text._RNvMNtCs*_19minipod_controllers12*
  .text._RNvMNtCs*_19minipod_controllers14* .text._RNvMNtCs*_19minipod_controllers8* .text._RNvMNtCs*_9*
  .text._RNvMNtNtCs*_19minipod_controllers10* .text._RNvMNtNtCs*_19minipod_controllers7so*
  .text._RNvMNtNtCs*_19minipod_controllers8* .text._RNvMs0_NtC* .text._RNvMs0_NtNtCs*_5* .text._RNvMs0_NtNtN*
  .text._RNvMs10* .text._RNvMs1_* .text._RNvMs2* .text._RNvMs4* .text._RNvMs5* .text._RNvMsV* .text._RNvMsY*
  .text._RNvMs_NtC* .text._RNvMsc* .text._RNvMsz* .text._RNvNtCs*_19minipod_controllers10d*
  .text._RNvNtCs*_19minipod_controllers10k* .text._RNvNtCs*_19minipod_controllers10o*
  .text._RNvNtCs*_19minipod_controllers11* .text._RNvNtCs*_19minipod_controllers12*
  .text._RNvNtCs*_19minipod_controllers8* .text._RNvNtCs*_19minipod_controllers9*
  .text._RNvNtNtCs*_19minipod_controllers10* .text._RNvNtNtCs*_19minipod_controllers5*
  .text._RNvNtNtCs*_19minipod_controllers7sources1* .text._RNvNtNtCs*_19minipod_controllers7sources4*
  .text._RNvNtNtCs*_19minipod_controllers7sources6* .text._RNvNtNtCs*_19minipod_controllers7sources8*
  .text._RNvNtNtCs*_19minipod_controllers8* .text._RNvNtNtCs*_19minipod_controllers9* .text._RNvNtNtN* .text._RNvXC*
  .text._RNvXNtC* .text._RNvXNtNtCs*_4* .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecI*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecN*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecRI*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecRN*
  .text._RNvXNtNtCs*_5alloc3vec21spec_from_iter_nestedINtB4_3VecT* .text._RNvXNtNtN* .text._RNvXs0*
  .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNCI* .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNCNvM*
  .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNCNvN* .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNv*
  .text._RNvXs1_NtNtNtCs*_4core4* .text._RNvXs1c* .text._RNvXs1k* .text._RNvXs2* .text._RNvXs4* .text._RNvXsA*
  .text._RNvXs_* .text._RNvXsb* .text._RNvXse* .text._RNvXsj* .text._RNvXsm* .text._RNvXsp* .text._RNvXsy* .text._RNvY*
  .text.unlikely._RINvMN* .text.unlikely._RINvMs6_NtCs*_9hashbrown3rawINtB6_8RawTableTT*
  .text.unlikely._RINvMs6_NtCs*_9hashbrown3rawINtB6_8RawTableTy*)
*libminipod_dashboard_html-*( .text._RINvMN* .text._RINvMsi* .text._RINvX* .text._RNvXs*)
*libminipod_decisions-*( .text._RINvMsi* .text._RINvMsk* .text._RINvNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB* .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5* .text._RINvNtCs*_4core3ptr9drop_glueINtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v11* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17*
  .text._RINvXNt* .text._RINvXNvM* .text._RINvXs2* .text._RINvXs4*
  .text._RINvXs6_NtCs*_10serde_json3serINtB6_8CompoundQINtNtCs*_5alloc3vec3VechENtB6_16CompactFormatte*
  .text._RINvXs6_NtN*
  .text._RINvXs7_NtCs*_10serde_json3serINtB6_8CompoundQINtNtCs*_5alloc3vec3VechENtB6_16CompactFormatte* .text._RINvXs_*
  .text._RINvY* .text._RNCINvMs* .text._RNCINvN* .text._RNCN* .text._RNvMNtCs*_17minipod_a*
  .text._RNvMNtCs*_17minipod_decisions1* .text._RNvMNtCs*_17minipod_decisions5* .text._RNvMNtCs*_17minipod_decisions7*
  .text._RNvMNtCs*_17minipod_decisions8policiesNtB2_8Resolver11*
  .text._RNvMNtCs*_17minipod_decisions8policiesNtB2_8Resolver12* .text._RNvMNtCs*_17minipod_decisions9*
  .text._RNvMNtNtCs*_17minipod_decisions5* .text._RNvMNtNtCs*_4* .text._RNvMs0_NtCs*_17minipod_decisions4*
  .text._RNvMs0_NtCs*_17minipod_decisions8* .text._RNvMs1_NtNtCs*_17minipod_decisions9* .text._RNvMs4*
  .text._RNvMs_NtC* .text._RNvMs_NtNtCs*_17minipod_decisions9t* .text._RNvMsz* .text._RNvNtCs*_17minipod_decisions12*
  .text._RNvNtCs*_17minipod_decisions14* .text._RNvNtCs*_17minipod_decisions4* .text._RNvNtCs*_17minipod_decisions5o*
  .text._RNvNtCs*_17minipod_decisions5quota1* .text._RNvNtCs*_17minipod_decisions5s*
  .text._RNvNtCs*_17minipod_decisions7* .text._RNvNtCs*_17minipod_decisions8* .text._RNvNtCs*_17minipod_decisions9*
  .text._RNvNtNtCs*_17minipod_decisions5sleep6* .text._RNvNtNtCs*_17minipod_decisions5sleep7*
  .text._RNvNtNtCs*_17minipod_decisions5sleep8* .text._RNvNtNtCs*_17minipod_decisions8*
  .text._RNvNtNtCs*_17minipod_decisions9t* .text._RNvXNtC* .text._RNvXNtNtCs*_1* .text._RNvXs0_NtC*
  .text._RNvXs0_NtNtNtCs*_4core4iter8adapters1* .text._RNvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB5_3MapINtNtB7_6*
  .text._RNvXs1_NtNtC* .text._RNvXs1_NtNtNtCs*_4core4iter8adapters6* .text._RNvXs1k* .text._RNvXs1w* .text._RNvXs3*
  .text._RNvXs5* .text._RNvXs_* .text._RNvXst* .text._RNvY* .text.unlikely._RINvMN*)
*libminipod_diagnosis-*( .text._RINvMN* .text._RINvMs* .text._RINvNtC* .text._RINvNtNtNtNtCs*_4core5slice4sort6sh*
  .text._RINvX* .text._RNvMN* .text._RNvMs* .text._RNvN* .text._RNvXN* .text._RNvXs* .text._RNvY*)
*libminipod_fs-*( .text._*)
*libminipod_identity-*( .text._RINvMNtC* .text._RINvMNtN* .text._RINvMs0* .text._RINvMs1* .text._RINvMs2*
  .text._RINvMs_* .text._RINvMsi* .text._RINvMsk* .text._RINvNtC*
  .text._RINvNtNtCs*_10serde_json5value2de11visit_arrayI* .text._RINvNtNtCs*_4* .text._RINvNtNtNtC*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RINvNtNtNtNtCs*_4core5slice4sort8* .text._RINvXN* .text._RINvXs0*
  .text._RINvXs1* .text._RINvXs2* .text._RINvXs4* .text._RINvXs6* .text._RINvXs8* .text._RINvXs_* .text._RINvXsa*
  .text._RINvXso* .text._RINvY* .text._RNCI* .text._RNCNvM* .text._RNCNvN* .text._RNCNvXN*
  .text._RNvMNtCs*_16minipod_identity1* .text._RNvMNtCs*_16minipod_identity3* .text._RNvMNtCs*_16minipod_identity4*
  .text._RNvMNtCs*_16minipod_identity5* .text._RNvMNtCs*_16minipod_identity9* .text._RNvMNtCs*_9*
  .text._RNvMNtNtCs*_16minipod_identity1* .text._RNvMNtNtCs*_16minipod_identity3*
  .text._RNvMNtNtCs*_16minipod_identity4* .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs3* .text._RNvMs6*
  .text._RNvMs7* .text._RNvMs8* .text._RNvMs_* .text._RNvMsn* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1*
  .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs5* .text._RNvXs7* .text._RNvXsA* .text._RNvXs_*
  .text._RNvXsb* .text._RNvXse* .text._RNvXsf* .text._RNvXsn* .text._RNvXsp* .text._RNvXsy* .text._RNvY* .text.u*)
*libminipod_installation-*( .text._RINvM* .text._RINvNtC*)
*libminipod_kube_schema-*( .text._RINvMN* .text._RINvMs* .text._RINvNtCs*_10* .text._RINvNtCs*_4* .text._RINvNtNtNtC*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6* .text._RINvNtNtNtNtCs*_4core5slice4sort8* .text._RINvXNt*
  .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer18deseri* .text._RINvXs7*
  .text._RINvXs9* .text._RINvYINtNtC* .text._RINvYINtNtNtCs*_4core3* .text._RINvYN* .text._RNCI* .text._RNCNC*
  .text._RNCNvM* .text._RNCNvNtCs*_19minipod_kube_schema10validation7* .text._RNCNvNtCs*_19minipod_kube_schema8*
  .text._RNvC* .text._RNvMNtCs*_19minipod_kube_schema1* .text._RNvMNtCs*_19minipod_kube_schema5*
  .text._RNvMNtCs*_19minipod_kube_schema6* .text._RNvMNtN* .text._RNvMs1* .text._RNvMs2* .text._RNvMs4*
  .text._RNvMs_NtCs*_19minipod_kube_schema1* .text._RNvMs_NtCs*_19minipod_kube_schema5* .text._RNvMs_NtCs*_8*
  .text._RNvNtCs*_19minipod_kube_schema1* .text._RNvNtCs*_19minipod_kube_schema5*
  .text._RNvNtCs*_19minipod_kube_schema8* .text._RNvNtCs*_19minipod_kube_schema9d*
  .text._RNvNtNtCs*_19minipod_kube_schema10validation3* .text._RNvNtNtCs*_19minipod_kube_schema10validation7s*
  .text._RNvNtNtCs*_19minipod_kube_schema10validation8* .text._RNvNtNtCs*_19minipod_kube_schema14managed_fields3*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXsC* .text._RNvY* .text.u*)
*libminipod_nodeagent-*( .text._RINvMNtCs*_5* .text._RINvMNtCs*_9* .text._RINvMNtNtCs*_12clap_builder4*
  .text._RINvMNtNtCs*_12clap_builder6* .text._RINvMNtNtCs*_12clap_builder7* .text._RINvMNtNtCs*_5tok*
  .text._RINvMNtNtNtCs*_1* .text._RINvMNtNtNtCs*_2* .text._RINvMNtNtNtCs*_5alloc11collections5btree6r*
  .text._RINvMNtNtNtNtCs*_4core5slice4sort6stable5mergeINtB3_10MergeStateTN* .text._RINvMs0_NtNtC*
  .text._RINvMs0_NtNtNtCs*_12clap_builder6parser7matches11arg_matchesNtB6_10ArgMatches14* .text._RINvMs0_NtNtNtCs*_2*
  .text._RINvMs0_NtNtNtCs*_5alloc11collections5btree6searchINtNtB8_4node7NodeRefNtNtBZ_6marker3MutNtNt*
  .text._RINvMs0_NtNtNtCs*_5alloc11collections5btree6searchINtNtB8_4node7NodeRefNtNtBZ_6marker5*
  .text._RINvMs1_NtNtCs*_12* .text._RINvMs1_NtNtN* .text._RINvMs2_NtC* .text._RINvMs2_NtNtCs*_3* .text._RINvMs3_NtC*
  .text._RINvMs3_NtN* .text._RINvMs4* .text._RINvMs5_NtNtC* .text._RINvMs5_NtNtNtCs*_5h* .text._RINvMs9*
  .text._RINvMsK_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut*
  .text._RINvMsN_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut*
  .text._RINvMsV_NtNtNtCs*_5alloc11collections5btree3mapINtB6_14ExtractIfInnerNtNtC* .text._RINvMs_NtCs*_12*
  .text._RINvMs_NtCs*_4* .text._RINvMs_NtNtCs*_12* .text._RINvMs_NtNtCs*_5tonic5codec6decodeINtB5_9StreamingNtNtC*
  .text._RINvMs_NtNtNtCs*_2*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6removeINtNtB7_4node6HandleINtBY_7NodeRefNtNtBY_6ma*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6searchINtNtB7_4node7NodeRefNtNtBY_6marker3*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6searchINtNtB7_4node7NodeRefNtNtBY_6marker5* .text._RINvMsa*
  .text._RINvMsc* .text._RINvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB6_8BTreeMapNtNtB*
  .text._RINvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB6_8BTreeMapNtNtC*
  .text._RINvMsj_NtNtNtCs*_5alloc11collections5btree8navigateINtNtB8_4node6HandleINtB11_7NodeRefNtNtB1*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtB8_6string6StringE14*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtCs*_1* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtNtCs*_1*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtNtN* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecTNtNtN* .text._RINvMso*
  .text._RINvMsq* .text._RINvMst* .text._RINvMsx* .text._RINvNtCs*_10* .text._RINvNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_3* .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_6o*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_6r* .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5alloc3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5alloc4*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5alloc5boxed3BoxINtNtNtNtCs*_5tokio7runtime4task4core4C*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_9* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_1* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5tok* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5ton*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5tow* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtB*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtCs*_5h* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtCs*_5t*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNCINvNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNC* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMNtNtCs*_5* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvX* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_10*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v11*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v19* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_16*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_3* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_4*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_5* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_6*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_7* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_10*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_12* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_17minipod_n*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_4* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_5*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueS*
  .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtNtCs*_3n* .text._RINvNtNtCs*_4*
  .text._RINvNtNtCs*_5prost8encoding5* .text._RINvNtNtCs*_5prost8encoding6* .text._RINvNtNtCs*_5prost8encoding7f*
  .text._RINvNtNtCs*_5prost8encoding7message11*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v110*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v111*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v112*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v113*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v115*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v116*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v117*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v12*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtCs*_13minipod_proto2v19*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtNtCs*_13*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtNtCs*_15*
  .text._RINvNtNtCs*_5prost8encoding7message6encodeNtNtNtCs*_17* .text._RINvNtNtCs*_5prost8encoding9*
  .text._RINvNtNtCs*_5tokio4s* .text._RINvNtNtCs*_5tokio4ti* .text._RINvNtNtCs*_5tokio4u* .text._RINvNtNtCs*_5ton*
  .text._RINvNtNtNtCs*_1* .text._RINvNtNtNtCs*_4* .text._RINvNtNtNtCs*_5h* .text._RINvNtNtNtCs*_5tokio4*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3*
  .text._RINvNtNtNtCs*_5tokio7runtime4task7harness12catch_unwindNCNvMs0_B2_INtB2_7HarnessI*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort11*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort12sort4_stableTNtNtC*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort19bidirectional_mergeTN*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort31small_sort_general_with_scratchTN*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5drift10create_runTNtNtCs*_5*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5drift10create_runTR*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5drift4sortTNtNtCs*_5*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5drift4sortTR*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5merge5mergeT*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable9quicksort9quicksortTNtNtCs*_5*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5a*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterNtNtCs*_13minipo*
  .text._RINvXs0_NtNtNtCs*_4core4iter8adapters3mapINtB6_3MapINtNtNtBc_5slice4iter4IterNtNtNtC* .text._RINvXs15*
  .text._RINvXs1_C* .text._RINvXs2* .text._RINvXs3_* .text._RINvXs9_NtCs*_10serde_json2deINtB6_9MapAccessNtNtB8_4read7*
  .text._RINvXsP* .text._RINvXsS* .text._RINvXs_NtNtNtCs*_4core4iter8adapters6* .text._RINvXsb_* .text._RINvXsc*
  .text._RINvXsdH* .text._RINvXsdo* .text._RINvXse* .text._RINvXsn* .text._RINvXsp1* .text._RINvXspG* .text._RINvXspU*
  .text._RINvXspd* .text._RINvXsps* .text._RINvXsr* .text._RINvXsu*
  .text._RINvYINtNtCs*_10serde_json3ser8CompoundQINtNtCs*_5alloc3vec3VechENtB6_16CompactFormatterENtNt*
  .text._RINvYNtNtCs*_13minipod_proto2v11* .text._RINvYNtNtN* .text._RNCINvMs0* .text._RNCINvNt* .text._RNCNvMs0*
  .text._RNCNvMs8* .text._RNCNvMs_NtCs*_22* .text._RNCNvXs* .text._RNS* .text._RNc* .text._RNvMNtCs*_5*
  .text._RNvMNtNtCs*_5* .text._RNvMNtNtNtCs*_12* .text._RNvMNtNtNtCs*_2* .text._RNvMNtNtNtCs*_5t* .text._RNvMNv*
  .text._RNvMs0_NtC* .text._RNvMs0_NtNtCs*_5* .text._RNvMs0_NtNtNtCs*_3* .text._RNvMs0_NtNtNtCs*_5a*
  .text._RNvMs0_NtNtNtCs*_5tokio4*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessINtNtNtB9_8blocking4task12BlockingT*
  .text._RNvMs10_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_16BalancingContextNtNtCs*_17minipod_nod*
  .text._RNvMs10_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_16BalancingContextu* .text._RNvMs1_NtNtC*
  .text._RNvMs2_NtN* .text._RNvMs3* .text._RNvMs4_NtNtC*
  .text._RNvMs4_NtNtNtCs*_5tokio7runtime4task4coreINtB5_4CoreINtNtNtB9_8blocking4task12BlockingTaskNCN*
  .text._RNvMs4_NtNtNtNtCs*_5alloc11collections5btree3map5entryINtB5_11VacantEntryNtNtB*
  .text._RNvMs4_NtNtNtNtCs*_5alloc11collections5btree3map5entryINtB5_11VacantEntryNtNtC* .text._RNvMs5* .text._RNvMs6*
  .text._RNvMs7* .text._RNvMs8*
  .text._RNvMsJ_NtNtNtCs*_5alloc11collections5btree4nodeINtB5_6HandleINtB5_7NodeRefNtNtB5_6marker3MutN*
  .text._RNvMsJ_NtNtNtCs*_5alloc11collections5btree4nodeINtB5_6HandleINtB5_7NodeRefNtNtB5_6marker3MutT* .text._RNvMsK*
  .text._RNvMsM_NtNtNtCs*_5alloc11collections5btree4nodeINtB5_6HandleINtB5_7NodeRefNtNtB5_6marker3MutN*
  .text._RNvMsU_NtNtNtCs*_5alloc11collections5btree4nodeINtB5_6HandleINtB5_7NodeRefNtNtB5_6marker3MutN* .text._RNvMsV*
  .text._RNvMsY* .text._RNvMs_NtCs*_12* .text._RNvMs_NtCs*_5* .text._RNvMs_NtNtCs*_5* .text._RNvMsa* .text._RNvMsc*
  .text._RNvMse* .text._RNvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8BTreeMapN*
  .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcD* .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcI*
  .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcNtNtC* .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcNtNtN* .text._RNvMsv*
  .text._RNvMsz* .text._RNvNtCs*_5* .text._RNvNtNtCs*_5* .text._RNvNtNtNtCs*_17minipod_nodeagent4node5*
  .text._RNvNtNtNtN* .text._RNvXNtCs*_4* .text._RNvXNtNtNtCs*_5a* .text._RNvXs0_NtC* .text._RNvXs0_NtNtCs*_3*
  .text._RNvXs0_NtNtCs*_5* .text._RNvXs1_NtC* .text._RNvXs1_NtNtC*
  .text._RNvXs1_NtNtNtCs*_4core3ops8function5implsQNCINvNv* .text._RNvXs1c* .text._RNvXs1i* .text._RNvXs1t*
  .text._RNvXs1w* .text._RNvXs1z* .text._RNvXs2_NtC* .text._RNvXs2_NtNtCs*_4core5slice3cmpNtNtCs*_13minipod_proto2v11*
  .text._RNvXs2_NtNtCs*_4core5slice3cmpNtNtCs*_13minipod_proto2v12*
  .text._RNvXs2_NtNtCs*_4core5slice3cmpNtNtCs*_13minipod_proto2v18* .text._RNvXs2_NtNtCs*_4core5slice3cmpNtNtN*
  .text._RNvXs2_NtNtCs*_5a* .text._RNvXs2_NtNtCs*_5h* .text._RNvXs2_NtNtCs*_5tok* .text._RNvXs2_NtNtCs*_5tonic5codec6d*
  .text._RNvXs2_NtNtCs*_5tonic5codec6encodeINtB5_10EncodeBodyINtNtCs*_11tonic_prost5codec12ProstEncode* .text._RNvXs2j*
  .text._RNvXs3_NtC* .text._RNvXs3_NtN* .text._RNvXs3v* .text._RNvXs3y* .text._RNvXs42* .text._RNvXs4_NtNtNtCs*_2*
  .text._RNvXs4_NtNtNtCs*_5tokio7runtime4task4joinINtB5_10JoinHandleINtNtCs*_4core6o*
  .text._RNvXs4_NtNtNtCs*_5tokio7runtime4task4joinINtB5_10JoinHandleINtNtCs*_4core6r* .text._RNvXs5_NtC*
  .text._RNvXs6_NtNtCs*_5tokio4task4coopINtB5_4CoopNCINvN* .text._RNvXs6e* .text._RNvXs7* .text._RNvXs9* .text._RNvXsA*
  .text._RNvXsB* .text._RNvXsC* .text._RNvXsO* .text._RNvXsS* .text._RNvXsW* .text._RNvXsX* .text._RNvXsY*
  .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_12* .text._RNvXs_NtNtCs*_13* .text._RNvXs_NtNtCs*_14*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecNtNtB*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecNtNtC*
  .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecNtNtN*
  .text._RNvXs_NtNtCs*_5tokio4time7timeoutINtB4_7TimeoutNt*
  .text._RNvXs_NtNtCs*_5tonic5codec6encodeINtB4_12EncodedBytesINtNtCs*_11tonic_prost5codec12ProstEncod*
  .text._RNvXs_NtNtNtCs*_5alloc11collections5btree17dedup_sorted_iterINtB4_15DedupSortedIterN*
  .text._RNvXs_NtNtNtCs*_5alloc11collections5btree17dedup_sorted_iterINtB4_15DedupSortedIterR* .text._RNvXsa*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecI* .text._RNvXsb_NtCs*_5alloc3vecINtB5_3VecN*
  .text._RNvXsb_NtCs*_5alloc3vecINtB5_3Vect* .text._RNvXsc* .text._RNvXse* .text._RNvXsf* .text._RNvXsg* .text._RNvXsi*
  .text._RNvXsk* .text._RNvXso* .text._RNvXsp* .text._RNvXsr* .text._RNvXst* .text._RNvXsu* .text._RNvXsv*
  .text._RNvXsy_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8IntoIterN*
  .text._RNvXsy_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8IntoIterR*
  .text._RNvXsy_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8IntoIterT*
  .text._RNvXsy_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8IntoIterm*
  .text._RNvXsy_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8IntoItery* .text._RNvXsz* .text._RNvYNC* .text._RNvYNtC*
  .text._RNvYNtNtC* .text._RNvYNtNtN* .text.unlikely._RINvMN*)
*libminipod_nodeagent_dns-*( .text._RINvMs* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_5*
  .text._RINvNtNtCs*_5prost8encoding4* .text._RINvNtNtCs*_5prost8encoding5* .text._RINvNtNtCs*_5prost8encoding6*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RNvMsz* .text._RNvNtCs*_5* .text._RNvNtN* .text._RNvXsp* .text.u*)
*libminipod_nodeagent_gateway-*( .text._RINvMs0_NtNtC* .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_4* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_5*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtNtCs*_3* .text._RINvNtNtCs*_4*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw8* .text._RINvNtNtNtNtCs*_3* .text._RINvY* .text._RNCNvMNtC*
  .text._RNCNvMs8* .text._RNvMNtNtNtCs*_5t* .text._RNvMs0_NtNtCs*_4* .text._RNvMs0_NtNtN* .text._RNvMs1_NtCs*_9*
  .text._RNvMs4* .text._RNvMsP* .text._RNvMsf* .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcD*
  .text._RNvMsn_NtCs*_5alloc4syncINtB5_3ArcN* .text._RNvNtCs*_5* .text._RNvXs1* .text._RNvXsD* .text._RNvXsZ*
  .text._RNvXsb* .text._RNvXss* .text._RNvXsu* .text.unlikely._RN*)
*libminipod_nodeagent_image-*( .text._RINvMs1* .text._RINvMsD* .text._RINvMsK* .text._RINvMsM* .text._RINvMsN*
  .text._RINvMsa* .text._RINvMsi* .text._RINvNtCs*_1* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtCs*_5* .text._RINvYN*
  .text._RNvMNtCs*_23minipod_nodeagent_image6* .text._RNvMNtCs*_4* .text._RNvMs0* .text._RNvMs1_NtCs*_1*
  .text._RNvMs4_NtN* .text._RNvMs6* .text._RNvMsM* .text._RNvMs_NtC* .text._RNvMsi* .text._RNvXs0* .text._RNvXs2*
  .text._RNvXs4* .text._RNvXs5* .text._RNvXs7* .text._RNvXsA* .text._RNvXsO* .text._RNvXsY* .text._RNvXs_NtN*
  .text._RNvXsg* .text._RNvXsp* .text._RNvXsu*)
*libminipod_nodeagent_logs-*( .text._RINvNtNtC* .text._RINvY* .text._RNvX* .text._RNvY* .text.u*)
*libminipod_nodeagent_network-*( .text._RINvMNtC* .text._RINvMs16* .text._RINvMs1_* .text._RINvMs8*
  .text._RINvMsK_NtNtNtCs*_5alloc11collections5btree4nodeINtB6_6HandleINtB6_7NodeRefNtNtB6_6marker3Mut* .text._RINvMsV*
  .text._RINvMs_NtC* .text._RINvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB6_8BTreeMapNtNtB*
  .text._RINvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB6_8BTreeMapNtNtN* .text._RINvMsj*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecI* .text._RINvMsk_NtCs*_5alloc3vecINtB6_3VecNtNtB*
  .text._RINvMsk_NtCs*_5alloc3vecINtB6_3Vech* .text._RINvMso* .text._RINvNtCs*_1* .text._RINvNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueN* .text._RINvNtCs*_5*
  .text._RINvNtNtNtCs*_5* .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort11* .text._RINvNv* .text._RINvXN*
  .text._RINvXs_* .text._RINvY* .text._RNvMNtNtNtCs*_4* .text._RNvMs0_NtNtN* .text._RNvMs3_NtC* .text._RNvMs6*
  .text._RNvMs7* .text._RNvMsJ* .text._RNvMsP* .text._RNvMsQ* .text._RNvMs_NtCs*_5* .text._RNvMsc*
  .text._RNvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8BTreeMapN* .text._RNvMsq* .text._RNvMsu* .text._RNvMsz*
  .text._RNvXC* .text._RNvXNtNtN* .text._RNvXs0_NtC* .text._RNvXs0_NtN* .text._RNvXs1_NtNtC* .text._RNvXs1t*
  .text._RNvXs3* .text._RNvXs4* .text._RNvXs5* .text._RNvXs9* .text._RNvXsA* .text._RNvXsF* .text._RNvXs_NtC*
  .text._RNvXs_NtNtCs*_5alloc3vec1* .text._RNvXs_NtNtCs*_5alloc3vec21spec_from_iter_nestedINtB6_3VecNtNtN*
  .text._RNvXs_NtNtNtCs*_4* .text._RNvXs_NtNtNtCs*_5* .text._RNvXs_NtNtNtN* .text._RNvXse* .text._RNvXsf*
  .text._RNvXsk* .text._RNvXsp* .text._RNvXst* .text._RNvXsy*)
*libminipod_nodeagent_seccomp-*( .text._RINvM* .text._RNvMs* .text._RNvX*)
*libminipod_nodeagent_storage-*( .text._RINvMNtC* .text._RINvMNtNtC* .text._RINvMNtNtNtCs*_2h25proto7streams1*
  .text._RINvMNtNtNtCs*_2h25proto7streams4* .text._RINvMNtNtNtCs*_2h25proto7streams5* .text._RINvMs0* .text._RINvMs3*
  .text._RINvMs5* .text._RINvMs_* .text._RINvMsc* .text._RINvMsk* .text._RINvNtC* .text._RINvNtNtC* .text._RINvNtNtNtC*
  .text._RINvXs2* .text._RINvY* .text._RNvMNC* .text._RNvMNtC* .text._RNvMNtNtCs*_2h* .text._RNvMNtNtCs*_5*
  .text._RNvMNtNtN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5*
  .text._RNvMs6* .text._RNvMs8* .text._RNvMs_NtNtCs*_2h25c*
  .text._RNvMs_NtNtCs*_2h25proto10connectionINtB4_10ConnectionINtNtNtNtCs*_5hyper6common2io6compat6Com*
  .text._RNvMs_NtNtCs*_5* .text._RNvMs_NtNtN* .text._RNvMsa* .text._RNvMsb* .text._RNvMsd* .text._RNvMsr* .text._RNvN*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs6*
  .text._RNvXs7* .text._RNvXs8* .text._RNvXs9* .text._RNvXs_NtNtC* .text._RNvXs_NtNtNtC*
  .text._RNvXs_NtNtNtNtCs*_5tonic9transport7channel7service8* .text._RNvXsa* .text._RNvXsb* .text._RNvXse*
  .text._RNvXsh* .text._RNvXsm* .text._RNvXsp* .text._RNvXsu* .text._RNvXsz* .text._RNvY*)
*libminipod_podshim-*( .text._RINvM* .text._RNvX* .text.u*)
*libminipod_preflight-*( .text._RINvM* .text._RINvN*
  .text._RINvXs5_NtCs*_10serde_json2deQINtB6_12DeserializerNtNtB8_4read9SliceReadENtNtCs*_10serde_core* .text._RINvXs9*
  .text._RINvXse* .text._RNvM* .text._RNvX*)
*libminipod_proto-*( .text._RINvMNtC* .text._RINvMNtNtCs*_13minipod_proto8validate9validatorNtB3_9Validator6*
  .text._RINvMs3* .text._RINvMse* .text._RINvNtCs*_10* .text._RINvNtCs*_13minipod_proto4*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB* .text._RINvNtCs*_4core3ptr9drop_glueINtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v12*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2v19* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13s*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtN* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtNtCs*_13*
  .text._RINvNtNtCs*_5prost8encoding5* .text._RINvNtNtCs*_5prost8encoding7message1*
  .text._RINvNtNtCs*_5prost8encoding7message5mergeI* .text._RINvNtNtCs*_5prost8encoding7message5mergeN*
  .text._RINvNtNtCs*_5prost8encoding7message6* .text._RINvNtNtCs*_5prost8encoding9* .text._RINvNtNtNtCs*_4*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort11*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6stable5drift4sortN* .text._RINvXNt* .text._RINvXNvM*
  .text._RINvXNvNtCs*_13minipod_proto2v11* .text._RINvXNvNtCs*_13minipod_proto2v1s1*
  .text._RINvXNvNtCs*_13minipod_proto2v1s_* .text._RINvXNvX* .text._RINvXs0_NvXNvNtCs*_13minipod_proto2*
  .text._RINvXs1* .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer15*
  .text._RINvXs2_NtNtCs*_10serde_json5value2deNtB8_5ValueNtNtCs*_10serde_core2de12Deserializer18deseri*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtBF_6option6OptionINtNtCs*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtBF_6option6OptionNtNtCs*_*
  .text._RINvXs3_NtCs*_10serde_core2deINtNtCs*_4core6marker11PhantomDataINtNtCs*_5alloc3vec3VecNtNtCs* .text._RINvXs5*
  .text._RINvXs6_NtNtCs*_10serde_json5value3serNtB6_12SerializeMapNtNtCs*_10serde_core3ser15SerializeS* .text._RINvXs8*
  .text._RINvXs9* .text._RINvXsF* .text._RINvXse* .text._RINvYINtNtNtN* .text._RINvYN* .text._RNCI* .text._RNCNvM*
  .text._RNCNvNtC* .text._RNCNvNtN* .text._RNvMNtCs*_13minipod_proto10e* .text._RNvMNtCs*_13minipod_proto10p*
  .text._RNvMNtCs*_13minipod_proto11* .text._RNvMNtCs*_13minipod_proto12* .text._RNvMNtCs*_13minipod_proto13*
  .text._RNvMNtCs*_13minipod_proto16* .text._RNvMNtCs*_13minipod_proto18* .text._RNvMNtCs*_13minipod_proto5*
  .text._RNvMNtCs*_13minipod_proto6* .text._RNvMNtCs*_13minipod_proto7* .text._RNvMNtCs*_13minipod_proto8q*
  .text._RNvMNtCs*_13minipod_proto8se* .text._RNvMNtCs*_13minipod_proto8sil* .text._RNvMNtCs*_13minipod_proto9*
  .text._RNvMNtN* .text._RNvMs0_NtCs*_13minipod_proto1* .text._RNvMs0_NtN* .text._RNvMs1_NtCs*_13minipod_proto11*
  .text._RNvMs1_NtCs*_13minipod_proto17* .text._RNvMs1_NtCs*_13minipod_proto5*
  .text._RNvMs1_NtCs*_13minipod_proto8policiesNtB5_9PolicySet8* .text._RNvMs1_NtCs*_13minipod_proto8s*
  .text._RNvMs1_NtCs*_4* .text._RNvMs2* .text._RNvMs3* .text._RNvMs4_NtCs*_13m*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE10*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE11*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE12*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE13*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE14*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE17*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE18*
  .text._RNvMs4_NtCs*_13saphyr_parser7scannerINtB5_7ScannerNtNtNtB7_5input3str8StrInputE19* .text._RNvMs4_NtN*
  .text._RNvMs5_NtCs*_13minipod_proto7* .text._RNvMs5_NtCs*_13s* .text._RNvMs6* .text._RNvMsE*
  .text._RNvMs_NtCs*_13minipod_proto5* .text._RNvMs_NtCs*_13minipod_proto6* .text._RNvMs_NtCs*_13minipod_proto7*
  .text._RNvMs_NtCs*_13minipod_proto8* .text._RNvMsa* .text._RNvMsb* .text._RNvMsi* .text._RNvNtCs*_13minipod_proto10*
  .text._RNvNtCs*_13minipod_proto11* .text._RNvNtCs*_13minipod_proto12* .text._RNvNtCs*_13minipod_proto15*
  .text._RNvNtCs*_13minipod_proto16* .text._RNvNtCs*_13minipod_proto17* .text._RNvNtCs*_13minipod_proto19*
  .text._RNvNtCs*_13minipod_proto4* .text._RNvNtCs*_13minipod_proto5* .text._RNvNtCs*_13minipod_proto6b*
  .text._RNvNtCs*_13minipod_proto6c* .text._RNvNtCs*_13minipod_proto6resize10*
  .text._RNvNtCs*_13minipod_proto6resize11* .text._RNvNtCs*_13minipod_proto6resize13*
  .text._RNvNtCs*_13minipod_proto6resize14* .text._RNvNtCs*_13minipod_proto6resize16*
  .text._RNvNtCs*_13minipod_proto6resize17* .text._RNvNtCs*_13minipod_proto6resize18*
  .text._RNvNtCs*_13minipod_proto6resize7* .text._RNvNtCs*_13minipod_proto6s* .text._RNvNtCs*_13minipod_proto7*
  .text._RNvNtCs*_13minipod_proto8a* .text._RNvNtCs*_13minipod_proto8d* .text._RNvNtCs*_13minipod_proto8m*
  .text._RNvNtCs*_13minipod_proto8q* .text._RNvNtCs*_13minipod_proto8s* .text._RNvNtCs*_13minipod_proto8v*
  .text._RNvNtCs*_13minipod_proto9n* .text._RNvNtCs*_13minipod_proto9r* .text._RNvNtNtCs*_13minipod_proto8manifest4*
  .text._RNvNtNtCs*_13minipod_proto8manifest5* .text._RNvNtNtCs*_13minipod_proto8manifest6*
  .text._RNvNtNtCs*_13minipod_proto8validate1* .text._RNvNtNtCs*_13minipod_proto8validate4*
  .text._RNvNtNtCs*_13minipod_proto8validate5* .text._RNvNtNtCs*_13minipod_proto8validate6update1*
  .text._RNvNtNtCs*_13minipod_proto8validate6update4* .text._RNvNtNtCs*_13minipod_proto8validate6update6*
  .text._RNvNtNtCs*_13minipod_proto8validate6v* .text._RNvNtNtCs*_13minipod_proto8validate7*
  .text._RNvNtNtCs*_13minipod_proto8validate8* .text._RNvNtNtCs*_13minipod_proto8validate9* .text._RNvXN*
  .text._RNvXs0_NtC* .text._RNvXs0_NtN* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs5*
  .text._RNvXs6* .text._RNvXsB* .text._RNvXsD* .text._RNvXs_* .text._RNvXsb* .text._RNvXsd* .text._RNvXse*
  .text._RNvXsf* .text._RNvXsg* .text._RNvXsi* .text._RNvXsj* .text._RNvXsk* .text._RNvXsl* .text._RNvXsm*
  .text._RNvXsp* .text._RNvXss* .text._RNvXst* .text._RNvXsv* .text._RNvY* .text.unlikely._RI* .text.unlikely._RN*)
*libminipod_release-*( .text._RI* .text._RNvN* .text._RNvX*)
*libminipod_routing-*( .text._RNvMNtCs*_15minipod_routing5c* .text._RNvMs_* .text._RNvNtCs*_15minipod_routing1*
  .text._RNvX*)
*libminipod_scheduler-*( .text._RINvMN* .text._RINvMs0_NtNtN* .text._RINvMs1_* .text._RINvMs2* .text._RINvMs_NtC*
  .text._RINvMs_NtNtC*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6removeINtNtB7_4node6HandleINtBY_7NodeRefNtNtBY_6ma* .text._RINvMsa*
  .text._RINvMsi* .text._RINvMsk* .text._RINvNtCs*_1* .text._RINvNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueINtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB* .text._RINvNtCs*_4core3ptr9drop_glueINtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtN* .text._RINvNtCs*_4core3ptr9drop_glueNC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_10* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto2*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_13minipod_proto8* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_14*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_16* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_4core3ptr9drop_glueT* .text._RINvNtCs*_5*
  .text._RINvNtNtCs*_5prost8encoding6* .text._RINvNtNtCs*_5t* .text._RINvNtNtNtCs*_1*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw1* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw2*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollNCNC* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollNCNvM*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollNCNvN* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw7*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw8* .text._RINvNtNtNtCs*_5tokio7runtime4task7*
  .text._RINvNtNtNtNtCs*_4core5slice4sort6shared9smallsort2* .text._RINvNv* .text._RINvXN* .text._RINvXs1r*
  .text._RINvXs5* .text._RINvXs9* .text._RINvXsj* .text._RINvY* .text._RNCINvM* .text._RNCNC* .text._RNCNvMN*
  .text._RNCNvMs1_NtCs*_17minipod_scheduler3runNtB7_14SchedulingLoop4* .text._RNCNvMs1_NtN* .text._RNCNvMs3*
  .text._RNCNvMs8* .text._RNCNvMs_* .text._RNCNvN* .text._RNvMNC* .text._RNvMNtCs*_17minipod_scheduler1*
  .text._RNvMNtNtCs*_17minipod_scheduler4plan1* .text._RNvMNtNtCs*_17minipod_scheduler4plan7*
  .text._RNvMNtNtCs*_17minipod_scheduler4plan8* .text._RNvMNtNtCs*_17minipod_scheduler4plan9*
  .text._RNvMNtNtNtCs*_17minipod_scheduler4* .text._RNvMNtNtNtCs*_5* .text._RNvMs0_NtNtCs*_17minipod_scheduler4plan1*
  .text._RNvMs0_NtNtCs*_17minipod_scheduler4plan4* .text._RNvMs0_NtNtCs*_17minipod_scheduler4plan6*
  .text._RNvMs0_NtNtCs*_17minipod_scheduler4plan8* .text._RNvMs0_NtNtN* .text._RNvMs1_NtC*
  .text._RNvMs1_NtNtCs*_17minipod_scheduler4plan1* .text._RNvMs1_NtNtCs*_17minipod_scheduler4plan6*
  .text._RNvMs1_NtNtCs*_17minipod_scheduler4plan7preemptNtNtB7_4core4Core1*
  .text._RNvMs1_NtNtCs*_17minipod_scheduler4plan8* .text._RNvMs2_NtC* .text._RNvMs2_NtNtN* .text._RNvMs3_NtC*
  .text._RNvMs4_NtNtC* .text._RNvMs4_NtNtN* .text._RNvMs5* .text._RNvMs6* .text._RNvMs_NtC*
  .text._RNvMs_NtNtCs*_17minipod_scheduler4plan12* .text._RNvMs_NtNtCs*_17minipod_scheduler4plan5*
  .text._RNvMs_NtNtCs*_17minipod_scheduler4plan8* .text._RNvMs_NtNtCs*_5*
  .text._RNvMs_NtNtNtCs*_17minipod_scheduler4plan7planner1*
  .text._RNvMs_NtNtNtCs*_17minipod_scheduler4plan7planner4gangNtB6_7Planner11*
  .text._RNvMs_NtNtNtCs*_17minipod_scheduler4plan7planner4gangNtB6_7Planner16* .text._RNvMsa* .text._RNvMse*
  .text._RNvMsi* .text._RNvMsn* .text._RNvMsz* .text._RNvNtC* .text._RNvNtNtCs*_17minipod_scheduler3sim3cli1*
  .text._RNvNtNtCs*_17minipod_scheduler4* .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3*
  .text._RNvXs5* .text._RNvXs6* .text._RNvXs7* .text._RNvXs9* .text._RNvXsR* .text._RNvXsZ*
  .text._RNvXs_NtNtCs*_14http_body_util11combinators7map_errINtB4_6MapErrIB*
  .text._RNvXs_NtNtCs*_14http_body_util11combinators7map_errINtB4_6MapErrINtNtNtCs*_5tonic5codec6encod*
  .text._RNvXs_NtNtNtCs*_4* .text._RNvXsa* .text._RNvXsb* .text._RNvXsc* .text._RNvXsd* .text._RNvXse* .text._RNvXsh*
  .text._RNvXsk* .text._RNvXsm* .text._RNvXsn* .text._RNvXsq* .text._RNvXsr* .text._RNvXst* .text._RNvXsu*
  .text._RNvXsw* .text._RNvY* .text.unlikely._RI* .text.unlikely._RN*)
*libminipod_scrub-*( .text._RINvMN* .text._RINvMs0* .text._RINvMs5* .text._RINvMsK* .text._RINvMsN* .text._RINvMs_*
  .text._RINvMsi* .text._RINvMsk* .text._RINvNtC* .text._RINvNtNtC* .text._RINvNv* .text._RINvX* .text._RNC*
  .text._RNvM* .text._RNvN* .text._RNvX*)
*libminipod_socket_owner-*( .text*)
*libminipod_store-*( .text._RINvMNtCs*_4* .text._RINvMNtNtCs*_13minipod_store3* .text._RINvMNtNtCs*_13minipod_store4*
  .text._RINvMNtNtCs*_13minipod_store7replica3*
  .text._RINvMNtNtCs*_13minipod_store7replica5readyINtNtB5_4core4CoreNtNtB7_5state12StateMachineINtNtN*
  .text._RINvMNtNtCs*_5tok*
  .text._RINvMNtNtCs*_5tonic6server4grpcINtB3_4GrpcINtNtCs*_11tonic_prost5codec10ProstCodecNtNtNtN*
  .text._RINvMNtNtCs*_5tonic6server4grpcINtB3_4GrpcN* .text._RINvMs0_NtNtN* .text._RINvMs5* .text._RINvMs_NtC*
  .text._RINvMs_NtNtC* .text._RINvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB6_8BTreeMapR* .text._RINvMsq*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtB4_6* .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_4* .text._RINvNtCs*_4core3ptr9drop_glueINtNtCs*_5*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_1* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_3*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5a* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5tok*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5ton* .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtCs*_5tow*
  .text._RINvNtCs*_4core3ptr9drop_glueINtNtNtNtB* .text._RINvNtCs*_4core3ptr9drop_glueNCINvMN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCINvMs* .text._RINvNtCs*_4core3ptr9drop_glueNCINvN*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMN* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs1*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs2* .text._RINvNtCs*_4core3ptr9drop_glueNCNvMs_*
  .text._RINvNtCs*_4core3ptr9drop_glueNCNvX* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_1*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_4* .text._RINvNtCs*_4core3ptr9drop_glueNtNtN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtCs*_5* .text._RINvNtNtCs*_1* .text._RINvNtNtCs*_3*
  .text._RINvNtNtCs*_5a* .text._RINvNtNtCs*_5p* .text._RINvNtNtCs*_5t* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw1*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw2* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollINtNtC*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw4pollINtNtNtB6_8blocking4task12BlockingTaskNCNCNvM*
  .text._RINvNtNtNtCs*_5tokio7runtime4task3raw7* .text._RINvNtNtNtCs*_5tokio7runtime4task3raw8* .text._RINvNv*
  .text._RINvX* .text._RINvY* .text._RNCINvMs0_NtNtCs*_3* .text._RNCINvNtNtCs*_1* .text._RNCNvMNtC*
  .text._RNCNvMs1_NtCs*_13minipod_store7serviceNtB7_5Store6* .text._RNCNvMs1_NtNtCs*_13minipod_store7*
  .text._RNCNvMs2_NtNtCs*_13minipod_store7etcdapi8servicesINtB9_7EtcdApiNtNtNtBb_7replica3run7ReplicaE*
  .text._RNCNvMs_NtCs*_13minipod_st* .text._RNCNvMs_NtNtCs*_13minipod_store7etcdapi2* .text._RNCNvXN* .text._RNCNvXs1*
  .text._RNCNvXs3* .text._RNCNvXs4*
  .text._RNCNvXs_NtNtNtNtCs*_11etcd_client3rpc2pb12etcdserverpb14cluster_serverINtB6_13ClusterServerIN*
  .text._RNCNvXs_NtNtNtNtCs*_11etcd_client3rpc2pb12etcdserverpb18maintenance_serverINtB6_17Maintenance*
  .text._RNCNvXs_Nv* .text._RNS* .text._RNvMNtC* .text._RNvMNtNtCs*_13minipod_store3*
  .text._RNvMNtNtCs*_13minipod_store4mvcc3* .text._RNvMNtNtCs*_13minipod_store4mvcc4*
  .text._RNvMNtNtCs*_13minipod_store4mvcc5* .text._RNvMNtNtCs*_13minipod_store4mvcc8*
  .text._RNvMNtNtCs*_13minipod_store4p* .text._RNvMNtNtCs*_13minipod_store5* .text._RNvMNtNtCs*_13minipod_store7e*
  .text._RNvMNtNtCs*_13minipod_store7replica3* .text._RNvMNtNtCs*_13minipod_store7replica5*
  .text._RNvMNtNtCs*_13minipod_store7replica7membersNtB2_10Membership1*
  .text._RNvMNtNtCs*_13minipod_store7replica7membersNtB2_10Membership4* .text._RNvMNtNtCs*_13minipod_store7replica7p*
  .text._RNvMNtNtCs*_13minipod_store7replica8* .text._RNvMNtNtCs*_13minipod_store7replica9* .text._RNvMs0_NtCs*_1*
  .text._RNvMs0_NtCs*_4* .text._RNvMs0_NtCs*_7* .text._RNvMs0_NtNtCs*_13minipod_store4*
  .text._RNvMs0_NtNtCs*_13minipod_store5watch3hubNtB5_3Hub1* .text._RNvMs0_NtNtCs*_13minipod_store5watch3hubNtB5_3Hub2*
  .text._RNvMs0_NtNtNtCs*_5tokio7runtime4task7harnessINtB5_7HarnessI* .text._RNvMs1_NtC* .text._RNvMs1_NtNtCs*_1*
  .text._RNvMs2* .text._RNvMs3* .text._RNvMs4* .text._RNvMs5_NtCs*_1*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE1*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE2*
  .text._RNvMs5_NtCs*_4raft4raftINtB5_4RaftNtNtNtCs*_13minipod_store7replica3log3LogE4* .text._RNvMs6* .text._RNvMsB*
  .text._RNvMs_NtCs*_13minipod_store3* .text._RNvMs_NtCs*_13minipod_store4* .text._RNvMs_NtCs*_13minipod_store5*
  .text._RNvMs_NtCs*_13minipod_store6* .text._RNvMs_NtCs*_13minipod_store7* .text._RNvMs_NtCs*_13minipod_store8*
  .text._RNvMs_NtCs*_4* .text._RNvMs_NtNtCs*_1* .text._RNvMs_NtNtCs*_4* .text._RNvMsa*
  .text._RNvMsi_NtNtNtCs*_5alloc11collections5btree3mapINtB5_8BTreeMapy* .text._RNvMsn* .text._RNvMsz*
  .text._RNvNtCs*_13minipod_store11f* .text._RNvNtCs*_13minipod_store3* .text._RNvNtCs*_13minipod_store4*
  .text._RNvNtCs*_13minipod_store5* .text._RNvNtCs*_13minipod_store6* .text._RNvNtCs*_13minipod_store7e*
  .text._RNvNtCs*_13minipod_store7m* .text._RNvNtCs*_13minipod_store7r* .text._RNvNtCs*_13minipod_store7s*
  .text._RNvNtCs*_13minipod_store8* .text._RNvNtCs*_13minipod_store9bootstrap1*
  .text._RNvNtCs*_13minipod_store9bootstrap20* .text._RNvNtNtCs*_13minipod_store3* .text._RNvNtNtCs*_13minipod_store4m*
  .text._RNvNtNtCs*_13minipod_store5admin7* .text._RNvNtNtCs*_13minipod_store7* .text._RNvXNtCs*_13minipod_store7r*
  .text._RNvXNtNtCs*_1* .text._RNvXNtNtCs*_4* .text._RNvXs0_NtC* .text._RNvXs0_NtNtC* .text._RNvXs0_NtNtNtCs*_4*
  .text._RNvXs1_NtNtC* .text._RNvXs1_NtNtNtCs*_4* .text._RNvXs1g* .text._RNvXs2_NtCs*_1* .text._RNvXs2_NtCs*_4*
  .text._RNvXs2_NtN* .text._RNvXs3* .text._RNvXs4_NtNtC* .text._RNvXs5* .text._RNvXs6*
  .text._RNvXs7_NtCs*_11tonic_prost5codecINtB5_12ProstDecoderNtNtNtC*
  .text._RNvXs7_NtCs*_11tonic_prost5codecINtB5_12ProstDecoderNtNtNtNtCs*_11etcd_client3rpc2pb12etcdser* .text._RNvXs8*
  .text._RNvXsB* .text._RNvXsZ* .text._RNvXs_NtC* .text._RNvXs_NtNtCs*_12* .text._RNvXs_NtNtCs*_13*
  .text._RNvXs_NtNtCs*_14http_body_util11combinators7map_errINtB4_6MapErrIB*
  .text._RNvXs_NtNtCs*_14http_body_util11combinators7map_errINtB4_6MapErrINtNtNtCs*_5tonic5codec6encod*
  .text._RNvXs_NtNtCs*_14http_body_util11combinators7map_errINtB4_6MapErrN* .text._RNvXs_NtNtCs*_5a*
  .text._RNvXs_NtNtCs*_5tower4util10map_futureINtB4_9MapFutureINtNtB*
  .text._RNvXs_NtNtCs*_5tower4util10map_futureINtB4_9MapFutureINtNtC* .text._RNvXs_NtNtNtC* .text._RNvXsb*
  .text._RNvXsu* .text._RNvXsx* .text._RNvYNC* .text._RNvYNtNtC* .text.unlikely._RINvMN*
  .text.unlikely._RINvMs6_NtCs*_9hashbrown3rawINtB6_8RawTableTR* .text.unlikely._RINvN* .text.unlikely._RN*)
*libminipod_tls-*( .text*)
*libminipod_transfer-*( .text._RI*)
*libminipod_tree_copy-*( .text._RNvY*)
*libminipod_volume_binding-*( .text._RINvMs0*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6removeINtNtB7_4node6HandleINtBY_7NodeRefNtNtBY_6ma*
  .text._RINvMs_NtNtNtCs*_5alloc11collections5btree6s* .text._RINvMsi* .text._RINvNtCs*_4core3ptr9drop_glueI*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_17* .text._RINvNtCs*_4core3ptr9drop_glueNtNtCs*_2* .text._RINvX*
  .text._RNCI* .text._RNvMNtCs*_22minipod_volume_binding3* .text._RNvMNtCs*_22minipod_volume_binding6*
  .text._RNvMNtCs*_22minipod_volume_binding9* .text._RNvMNtN* .text._RNvMs_NtCs*_22minipod_volume_binding1*
  .text._RNvMs_NtCs*_22minipod_volume_binding5* .text._RNvNtCs*_22minipod_volume_binding1*
  .text._RNvNtCs*_22minipod_volume_binding3* .text._RNvNtCs*_22minipod_volume_binding5*
  .text._RNvNtCs*_22minipod_volume_binding6* .text._RNvNtN* .text._RNvX* .text._RNvY*)
*libminiz_oxide-*( .text._RI*)
*libmio-*( .text*)
*libnetlink_packet_core-*( .text*)
*libnetlink_packet_route-*( .text._RNvMs7* .text._RNvMs_NtC* .text._RNvN* .text._RNvXs1i* .text._RNvXs1o*
  .text._RNvXs4* .text._RNvXsb* .text._RNvY*)
*libnetlink_packet_sock_diag-*( .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs_*)
*libnetlink_packet_wireguard-*( .text._RI* .text._RNvXs4* .text._RNvXs8* .text._RNvXsZ* .text._RNvXs_* .text.u*)
*libnetlink_sys-*( .text*)
*libnix-*( .text*)
*libnu_ansi_term-*( .text*)
*libnum_bigint-*( .text*)
*liboid_registry-*( .text*)
*libonce_cell-*( .text*)
*libopentelemetry-*( .text._RINvM* .text._RNvM* .text.u*)
*libopentelemetry_otlp-*( .text._RI* .text._RNvMN* .text._RNvX*)
*libopentelemetry_sdk-*( .text._RI* .text._RNvMs0*)
*libpem-*( .text*)
*libpercent_encoding-*( .text*)
*libraft-*( .text._RI* .text._RNvMN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs_* .text._RNvN* .text._RNvX* .text.u*)
*libraft_proto-*( .text._RN*)
*librand-*( .text*)
*librand_chacha-*( .text*)
*librand_core-*( .text*)
*librcgen-*( .text._RINvC* .text._RINvMN* .text._RINvMs* .text._RINvN* .text._RINvY* .text._RNvC* .text._RNvM*
  .text._RNvN* .text._RNvX* .text._RNvY* .text.u*)
*libregex_automata-*( .text._RNvMN* .text._RNvMsn* .text.unlikely._RNvMs*)
*libreqwest-*( .text._RINvMs0_NtNtC* .text._RINvMsq* .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvX*
  .text._RNvMs0* .text._RNvMs4* .text._RNvMs8* .text._RNvMs_NtC* .text._RNvMsn* .text._RNvMsy* .text._RNvXs0_NtNtCs*_5*
  .text._RNvXs0_NtNtCs*_7* .text._RNvXs2* .text._RNvXsD* .text._RNvXsp*)
*libring-*( .text* .text._RI* .text._RNvMNtC* .text._RNvMNtNtC* .text._RNvMNtNtN* .text._RNvMs0* .text._RNvMs1*
  .text._RNvMs5* .text._RNvMs_* .text._RNvMsa* .text._RNvNtC* .text._RNvNtNtCs*_4ring2* .text._RNvNtNtCs*_4ring4*
  .text._RNvNtNtCs*_4ring6* .text._RNvNtNtN* .text._RNvNv* .text._RNvX* .text._RNvY* .text.a* .text.e* .text.f*
  .text.ge_m* .text.ge_p* .text.n* .text.p* .text.ring_core_0_17_14__C* .text.ring_core_0_17_14__L*
  .text.ring_core_0_17_14__O* .text.ring_core_0_17_14__l* .text.ring_core_0_17_14__p*
  .text.ring_core_0_17_14__x25519_f* .text.ring_core_0_17_14__x25519_ge_scalarmult_base*
  .text.ring_core_0_17_14__x25519_sc_* .text.t* .text.unlikely._RINvM* .text.x*)
*libroff-*( .text*)
*librustc_demangle-*( .text._RNvMN* .text._RNvX*)
*librustls-*( .text._RINvM* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueNtNtC*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_6rustls4* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_6rustls5*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_6rustls6c* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_6rustls6s*
  .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtCs*_6rustls6w* .text._RINvNtCs*_4core3ptr9drop_glueNtNtNtN*
  .text._RINvNtNtNtC* .text._RINvNtNtNtNtCs*_4core5slice4sort6sh* .text._RINvNtNtNtNtCs*_4core5slice4sort8*
  .text._RINvY* .text._RNvMNtC* .text._RNvMNtNtC* .text._RNvMNtNtNtCs*_6rustls4* .text._RNvMNtNtNtCs*_6rustls6c*
  .text._RNvMNtNtNtCs*_6rustls6server5h* .text._RNvMNtNtNtCs*_6rustls6server5tls13* .text._RNvMs0* .text._RNvMs1*
  .text._RNvMs2* .text._RNvMs3_NtNtCs*_6rustls5* .text._RNvMs3_NtNtN* .text._RNvMs3e* .text._RNvMs3l* .text._RNvMs4*
  .text._RNvMs6_NtC* .text._RNvMs8* .text._RNvMs9* .text._RNvMsL* .text._RNvMsO* .text._RNvMsQ* .text._RNvMs_*
  .text._RNvMsa* .text._RNvMsi* .text._RNvMsn* .text._RNvNtC* .text._RNvNtNtCs*_6rustls5* .text._RNvNtNtCs*_6rustls6c*
  .text._RNvNtNtCs*_6rustls6s* .text._RNvNtNtCs*_6rustls6w* .text._RNvNtNtN* .text._RNvXN* .text._RNvXs0_NtC*
  .text._RNvXs0_NtNtC* .text._RNvXs0_NtNtN* .text._RNvXs13* .text._RNvXs1B* .text._RNvXs1C* .text._RNvXs1_NtNtC*
  .text._RNvXs1c* .text._RNvXs1d* .text._RNvXs1g_NtN* .text._RNvXs1t* .text._RNvXs2_* .text._RNvXs3_NtN* .text._RNvXs4*
  .text._RNvXs5_NtNtCs*_6rustls4* .text._RNvXs5_NtNtCs*_6rustls6s* .text._RNvXs5_NtNtN* .text._RNvXs6* .text._RNvXs7*
  .text._RNvXs8* .text._RNvXsD* .text._RNvXsJ* .text._RNvXsK* .text._RNvXsM* .text._RNvXsP* .text._RNvXsR*
  .text._RNvXsT* .text._RNvXsW* .text._RNvXsX* .text._RNvXs_NtNtC* .text._RNvXs_NtNtN* .text._RNvXsa* .text._RNvXsb*
  .text._RNvXse* .text._RNvXsl* .text._RNvXso* .text._RNvXsw* .text._RNvXsx* .text._RNvXsz* .text._RNvY*)
*librustls_pki_types-*( .text*)
*librustls_platform_verifier-*( .text._RI*)
*librusty_s3-*( .text._RI* .text._RNvM*)
*libsaphyr_parser-*( .text*)
*libserde-*( .text*)
*libserde_json-*( .text._RI* .text._RN* .text.u*)
*libsha2-*( .text*)
*libsignal_hook_registry-*( .text*)
*libsocket2-*( .text*)
*libstd-*( .text._RINvMN* .text._RINvMs_* .text._RINvNtCs*_4core3ptr9drop_glueI* .text._RINvNtCs*_4core3ptr9drop_glueN*
  .text._RINvNtCs*_4core3ptr9drop_glueS* .text._RINvNtNtC* .text._RINvNtNtNtNtCs*_3* .text._RINvNv* .text._RNC*
  .text._RNvMNtC* .text._RNvMNtNtC* .text._RNvMNtNtNtC* .text._RNvMNtNtNtNtCs*_3std3sys3*
  .text._RNvMNtNtNtNtCs*_3std3sys4* .text._RNvMs0* .text._RNvMs16* .text._RNvMs2* .text._RNvMs3* .text._RNvMs5_NtC*
  .text._RNvMs8* .text._RNvMsA* .text._RNvMsD* .text._RNvMs_NtNtC* .text._RNvMs_NtNtNtCs*_5* .text._RNvMsi_NtNtNtCs*_3*
  .text._RNvMsj* .text._RNvMsm* .text._RNvMsn* .text._RNvMsr* .text._RNvNtC* .text._RNvNtNtC* .text._RNvNtNtNtC*
  .text._RNvNtNtNtNtCs*_3std3* .text._RNvNtNtNtNtN* .text._RNvNv* .text._RNvXN* .text._RNvXs0* .text._RNvXs1*
  .text._RNvXs2* .text._RNvXs3* .text._RNvXs6* .text._RNvXs7* .text._RNvXs8* .text._RNvXsZ* .text._RNvXs_*
  .text._RNvXsa* .text._RNvXsb* .text._RNvXsc* .text._RNvXsf* .text._RNvXsi* .text._RNvXsj* .text._RNvXso*
  .text._RNvXsp* .text._RNvXst* .text._RNvXsz* .text._RNvY* .text.unlikely._RINvMNtNtCs*_3* .text.unlikely._RINvN*
  .text.unlikely._RN*)
*libstd_detect-*( .text*)
*libtar-*( .text._RNvX*)
*libtokio-*( .text._RINvNtC* .text._RINvNtN* .text._RINvY* .text._RNC* .text._RNS* .text._RNvMNtC* .text._RNvMNtNtC*
  .text._RNvMNtNtN* .text._RNvMs0* .text._RNvMs1* .text._RNvMs2* .text._RNvMs4* .text._RNvMs5* .text._RNvMs9*
  .text._RNvMs_* .text._RNvMsf* .text._RNvMsh* .text._RNvMsn* .text._RNvN* .text._RNvXN* .text._RNvXs0* .text._RNvXs1*
  .text._RNvXs3* .text._RNvXs4* .text._RNvXs5* .text._RNvXs6* .text._RNvXs_* .text._RNvXsa* .text._RNvXsb*
  .text._RNvXse* .text._RNvXsf* .text._RNvXsh* .text._RNvXsl* .text.u*)
*libtokio_util-*( .text*)
*libtonic-*( .text._RINvMs* .text._RINvNtCs*_4core3ptr9drop_glueINtNtN* .text._RINvNtCs*_4core3ptr9drop_glueN*
  .text._RINvNv* .text._RINvX* .text._RNCINvN* .text._RNCNvXs3* .text._RNvMNtC* .text._RNvMNtNtC*
  .text._RNvMNtNtNtCs*_5tok* .text._RNvMNtNtNtCs*_5tonic9transport7channel8endpointNtB2_8Endpoint6*
  .text._RNvMNtNtNtCs*_5tonic9transport7channel8endpointNtB2_8Endpoint7* .text._RNvMs0* .text._RNvMs1_NtC*
  .text._RNvMs1_NtNtCs*_5* .text._RNvMs9* .text._RNvMs_NtNtCs*_4* .text._RNvMs_NtNtCs*_5* .text._RNvMsn* .text._RNvN*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs6* .text._RNvXsY*
  .text._RNvXs_NtNtCs*_1* .text._RNvXs_NtNtCs*_5ton* .text._RNvXs_NtNtNtNtCs*_5tonic9transport7channel7service1*
  .text._RNvXsd* .text.u*)
*libtonic_health-*( .text*)
*libtonic_reflection-*( .text._RINvM* .text._RINvNtCs*_4* .text._RINvNtCs*_5prost8encoding10m*
  .text._RINvNtNtCs*_5prost8encoding4* .text._RINvNtNtCs*_5prost8encoding5* .text._RINvNtNtCs*_5prost8encoding6*
  .text._RINvNtNtCs*_5prost8encoding7message1* .text._RINvNtNtCs*_5prost8encoding7message5* .text._RINvXs1*
  .text._RINvXs3* .text._RINvXs9* .text._RINvXsA* .text._RINvXsH* .text._RINvXsO* .text._RINvXsV* .text._RINvXsc*
  .text._RINvXsg* .text._RINvXst* .text._RINvY* .text._RNvM* .text._RNvN* .text._RNvX* .text._RNvY* .text.u*)
*libtonic_types-*( .text._RI* .text._RN* .text.u*)
*libtracing-*( .text*)
*libtracing_core-*( .text*)
*libtracing_log-*( .text*)
*libtracing_subscriber-*( .text._RNvC* .text._RNvMN* .text._RNvMs4* .text._RNvMs_* .text._RNvMsd* .text._RNvXN*
  .text._RNvXs0* .text._RNvXs1* .text._RNvXs3* .text._RNvXsY* .text._RNvXs_* .text._RNvXsc* .text._RNvXsm*)
*libtungstenite-*( .text._RI* .text._RNvX*)
*liburl-*( .text._RNvMC* .text._RNvMs1* .text._RNvMs8_NtCs*_3url6parserNtB5_6Parser10*
  .text._RNvMs8_NtCs*_3url6parserNtB5_6Parser12* .text._RNvMs8_NtCs*_3url6parserNtB5_6Parser16*
  .text._RNvMs8_NtCs*_3url6parserNtB5_6Parser18* .text._RNvMs8_NtCs*_3url6parserNtB5_6Parser2* .text._RNvN*
  .text._RNvX*)
*libuuid-*( .text*)
*libwant-*( .text*)
*libwebpki-*( .text._RINvM* .text._RINvNtC* .text._RNvMN* .text._RNvMs_* .text._RNvMsd* .text._RNvMsj* .text._RNvN*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs2* .text._RNvXs4* .text._RNvXs8* .text._RNvXsl*)
*libx509_parser-*( .text._RI* .text._RNC* .text._RNvM* .text._RNvNtC* .text._RNvNtNtCs*_11x509_parser10extensions1*
  .text._RNvNtNtCs*_11x509_parser10extensions6parser1* .text._RNvNtNtCs*_11x509_parser10extensions6parser2*
  .text._RNvNtNtCs*_11x509_parser10extensions6parser3* .text._RNvNtNtCs*_11x509_parser10extensions8* .text._RNvXC*
  .text._RNvXN* .text._RNvXs0* .text._RNvXs1* .text._RNvXs2* .text._RNvXs3* .text._RNvXs4* .text._RNvXs6*
  .text._RNvXs8* .text._RNvXsX* .text._RNvXs_* .text._RNvXsa_NtCs*_1* .text._RNvXsa_NtCs*_3nom8internalNCINvNtB*
  .text._RNvXsa_NtCs*_3nom8internalNCINvNtN* .text._RNvXsd* .text._RNvXse* .text._RNvXsp* .text.u*)
*libyasna-*( .text*)
minipod_ordered_code_end = .;
*(.text .text.*)
minipod_code_end = .;
} }
