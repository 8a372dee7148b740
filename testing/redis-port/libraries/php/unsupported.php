<?php

require 'symfony_factory.php';

createFactory()->createLock('job')->acquireRead();
