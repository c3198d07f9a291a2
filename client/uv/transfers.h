/* Attachments on the native host: the module behind quipu_send_files(), quipu_download() and
 * quipu_make_picture(). The host passes it to the core as core_config.module. */
#ifndef QUIPU_CLIENT_UV_TRANSFERS_H
#define QUIPU_CLIENT_UV_TRANSFERS_H

#include "client/core/core.h"

extern const struct core_module transfers_module;

#endif
