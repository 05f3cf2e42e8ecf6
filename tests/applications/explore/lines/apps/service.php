<?php
function create(PDO $db): int
{
    $found = $db->prepare("SELECT 1 FROM names WHERE name = ?");
    $found->execute(["hunter"]); // CHECK
    if ($found->fetch()) {
        return 409;
    }
    $db->exec("INSERT INTO names (name) VALUES ('hunter')"); // WRITE
    return 201;
}

http_response_code(create(new PDO("pgsql:")));
