CREATE TABLE accounts (id int PRIMARY KEY, hours int);
CREATE TABLE tickets (id int PRIMARY KEY, status text, owner text);
CREATE TABLE comments (id int PRIMARY KEY, ticket int);
CREATE TABLE ticket_events (id serial PRIMARY KEY, ticket int, what text);
CREATE TABLE tags (id serial PRIMARY KEY, name text UNIQUE);

INSERT INTO accounts VALUES (1, 40);
INSERT INTO tickets VALUES (1, 'open', NULL), (2, 'open', NULL);
INSERT INTO comments VALUES (1, 2);
