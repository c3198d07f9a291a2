/* The browser host of libquipu (client/runtime/host.h). Its JavaScript half is in
 * client/web/app/worker/. One WebAssembly instance runs one device.
 *
 * An import must not call an export: it copies its arguments, and reports any outcome later. */
#ifndef QUIPU_CLIENT_WEB_WASM_HOST_HOST_H
#define QUIPU_CLIENT_WEB_WASM_HOST_HOST_H

#include "client/runtime/runtime.h"

/* Both go before a prototype. Pointers reach JavaScript as offsets into the instance's memory, and
 * 64-bit integers as BigInt. */
#define WASM_EXPORT(name) __attribute__((export_name(#name)))
#define WASM_IMPORT(name) __attribute__((import_module("host"), import_name(#name)))

#endif
