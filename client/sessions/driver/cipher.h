/* The session manager's implementation of client/delivery/cipher.h. */
#ifndef QUIPU_CLIENT_SESSIONS_DRIVER_CIPHER_H
#define QUIPU_CLIENT_SESSIONS_DRIVER_CIPHER_H

#include "client/delivery/cipher.h"

extern const struct delivery_cipher_ops sessions_cipher_ops;

#endif
