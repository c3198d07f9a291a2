/* Text tables for terminal output. Each column is as wide as its widest cell, and numeric
 * columns are right-aligned. */
#ifndef QUIPU_TOOLS_LIB_TABLE_H
#define QUIPU_TOOLS_LIB_TABLE_H

#include <stdio.h>

#define TABLE_COLUMNS_MAX 16

struct table {
	unsigned columns;
	char **cell;   /* row by row, starting with the headings; owned */
	size_t n, cap; /* cells in use and allocated */
};

/* Starts a table with at most TABLE_COLUMNS_MAX space-separated column headings. */
void table_init(struct table *t, const char *headings);

/* Appends a cell. Cells fill the table row by row. */
void table_cell(struct table *t, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Prints and releases the table. The last row must be complete. */
void table_print(struct table *t, FILE *f);

/* Releases the table without printing it. */
void table_drop(struct table *t);

#endif
