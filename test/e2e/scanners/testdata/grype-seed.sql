-- The least that `grype db import` accepts as a database of schema 6. The import creates all other tables.
CREATE TABLE `db_metadata` (`build_timestamp` datetime NOT NULL,`model` integer NOT NULL,`revision` integer NOT NULL,`addition` integer NOT NULL);
INSERT INTO db_metadata VALUES (datetime('now'), 6, 1, 10);
