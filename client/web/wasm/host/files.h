/* The browser's implementation of client/runtime/attachment_host.h. Its JavaScript half is in
 * app/worker/. */
#ifndef QUIPU_CLIENT_WEB_WASM_HOST_FILES_H
#define QUIPU_CLIENT_WEB_WASM_HOST_FILES_H

#include "client/runtime/attachment_host.h"

extern const struct attachment_host_ops web_attachment_ops;

#endif
