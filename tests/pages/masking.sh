# shellcheck shell=bash
# What the reader of docs/guides/masking.md already has: the table of docs/guides/tables.md, and a list of keys.

# shellcheck source=tests/pages/tables.sh
. "$REPOSITORY/tests/pages/tables.sh"
towpath table apply product-views.table.yaml --wait
printf 'user-%s\n' 4712 4713 >keys.txt

check_page() { towpath table diff recs.product_views | grep '97 of 97 rows'; }
