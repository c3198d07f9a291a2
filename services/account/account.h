/* A shard's commands and queries for accounts, their devices and their inboxes. */
#ifndef QUIPU_SERVICES_ACCOUNT_ACCOUNT_H
#define QUIPU_SERVICES_ACCOUNT_ACCOUNT_H

#include "base/clock.h"
#include "services/operation.h"

#define RESTRICTION_PAGE_MAX 250 /* items in a response to restriction_list */
#define HOLD_NAME_MAX 64	 /* characters */
#define HOLD_REASON_MAX 1024	 /* bytes */
#define ACCOUNT_HOLDS_MAX 32	 /* holds on one account */

#define TABLE "services/account/account.tbl"
#include "services/operation_declare.inc"

extern const struct service_ops account_service;

#endif
