-- Applied when the cluster reaches level 11. It changes no table: a binary that does not know it refuses the database.
SELECT 1;
