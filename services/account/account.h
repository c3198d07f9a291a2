/* A shard's commands and queries for accounts, their devices and their inboxes. */
#ifndef QUIPU_SERVICES_ACCOUNT_ACCOUNT_H
#define QUIPU_SERVICES_ACCOUNT_ACCOUNT_H

#include "services/operation.h"

#define RESTRICTION_PAGE_MAX 250 /* items in a response to restriction_list */

#define TABLE "services/account/account.tbl"
#include "services/operation_declare.inc"

extern const struct service_ops account_service;

#endif
