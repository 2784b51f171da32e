-- A small application, so that `make test` tries the way in which real ones are played.
CREATE TABLE author (
    id INT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
    name VARCHAR(40) NOT NULL DEFAULT '', -- with the title; see below
    joined DATETIME
) ENGINE=InnoDB DEFAULT CHARSET=latin1;

CREATE TABLE note (author INT UNSIGNED, body TEXT, state ENUM('draft', 'public'));
